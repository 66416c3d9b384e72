// The first tab of a stack: the causes of failures, its services and its volumes.

import { get, request, url } from '../../lib/api.js';
import { imageName } from '../../lib/format.js';
import { node, problemsOf, servicesOf, tasksOf } from '../../lib/live.js';
import { protectionOf } from '../../lib/protection.js';
import { href } from '../../lib/router.js';
import { replicas, serviceStatus } from '../../lib/status.js';
import { Activity, Badge, Button, Card, Empty, html, Links, Notice, Resource, Survival, Table } from '../../ui.js';
import { useEffect, useRef, useResource } from '../../ui.js';
import { parseAnsi } from '../services/ansi.js';
import { DOCKER_QUERY, dockerEntries } from '../services/log-buffer.js';
import { BackupAge, ReplicationState, Size } from '../storage/cells.js';
import { displayName, statusOf, volumeKey } from '../storage/model.js';
import { volumesOf } from './actions.js';
import { lacksFiles, revisionOf } from './progress.js';
import { Protection } from './protection.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('../../lib/types.js').Service} Service
 */

/** Each explanation takes two requests, and a browser has six connections. */
const MAX_EXPLAINED = 3;

/**
 * @param {{name: string, onRollBack?: () => Promise<void>}} props
 * @returns {View}
 */
export function Summary({ name, onRollBack }) {
  const services = servicesOf(name);
  const failing = services.filter(needsAttention).slice(0, MAX_EXPLAINED);
  // A rollback does not help a service that only waits for its node.
  const hasFailed = failing.some((service) => problemsOf(service.id).some((problem) => problem.kind !== 'degraded'));
  const rollBack = onRollBack && hasFailed && revisionOf(name) > 1
    && html`<${Button} changes small icon="undo-2" onClick=${() => onRollBack()}>Roll back<//>`;
  const isRunning = failing.length === 0 && services.some((service) => service.running > 0);
  return html`
    ${failing.length > 0 && html`<${Card} title="Needs attention" actions=${rollBack}><div class="column">
      ${failing.map((service) => html`<${Cause} key=${service.id} service=${service} />`)}
    </div><//>`}
    ${lacksFiles(name) && html`<${Notice} title="The cluster does not have this stack's files">
      It was deployed by <code>docker stack deploy</code> or an earlier release. Choose Edit and add its Compose file
      ${' '}to manage it here, with history and rollback.
    <//>`}
    <${Card} flush title="Services" actions=${isRunning && html`<${Survival} services=${services} />`}>
      <${ServiceTable} services=${services} />
    <//>
    <${Protection} name=${name} />
    <${Volumes} name=${name} />
    <${Card} title="Activity"><${Activity} serviceIds=${services.map((service) => service.id)} limit=${6} /><//>`;
}

/**
 * @param {{services: Service[]}} props
 * @returns {View}
 */
export function ServiceTable({ services }) {
  /** @type {(service: Service) => string} */
  const nodeNames = (service) => {
    const running = tasksOf(service.id).filter((task) => task.desired === 'running' && task.state === 'running');
    return [...new Set(running.map((task) => node(task.board ?? '')?.name))].sort().join(', ');
  };
  return html`<${Table} label="Services" rows=${services} rowKey=${(service) => service.id} columns=${[
    { title: 'Name', cell: ({ name }) => html`<a class="strong" href=${href('services', name)}>${name}</a>` },
    { title: 'State', cell: (service) => html`<${Badge} ...${serviceStatus(service)} />` },
    { title: 'Tasks', cell: replicas },
    { title: 'Image', cell: (service) => html`<span class="mono">${imageName(service.image)}</span>` },
    { title: 'Nodes', wide: true, cell: nodeNames },
    { title: 'Links', cell: (service) => html`<${Links} services=${[service]} />` },
  ]} />`;
}

/**
 * Loads again shortly after `version` changes, and shows the previous data meanwhile.
 * @template T
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {unknown} version
 * @returns {import('../../lib/hooks.js').Resource<T>}
 */
function useRefreshed(load, version) {
  const resource = useResource(load, [], { interval: 60_000 });
  const loaded = useRef(version);
  useEffect(() => {
    if (loaded.current === version) return undefined;
    loaded.current = version;
    const timer = setTimeout(resource.reload, 500);
    return () => clearTimeout(timer);
  }, [version]);
  return resource;
}

/**
 * A service that is only starting does not.
 * @param {Service} service
 * @returns {boolean}
 */
function needsAttention(service) {
  return problemsOf(service.id).length > 0 && serviceStatus(service).tone !== 'busy';
}

/**
 * @param {{service: Service}} props
 * @returns {View}
 */
function Cause({ service }) {
  const query = { of: service.name };
  const why = useResource((signal) => get('/bramble/why', { query, signal }), [], { interval: 3000 });
  const exited = tasksOf(service.id).filter((task) => ['failed', 'complete'].includes(task.state));
  const last = exited.sort((one, other) => other.created - one.created)[0]?.id;
  const log = useRefreshed(async (signal) => (last ? lastLines(last, signal) : ''), last);
  return html`<div class="column">
    <${Resource} of=${why}>${({ answer, facts }) => html`<div>
      <p class="strong">${answer}</p>
      ${facts.slice(0, 4).map((fact) => html`<p class="muted">${fact.about} ${fact.text}</p>`)}
    </div>`}<//>
    ${log.data && html`<pre class="stack-last-lines">${log.data}</pre>`}
    <a href=${href('services', service.name, 'logs')}>Full output of ${service.name}</a>
  </div>`;
}

/**
 * @param {string} task
 * @param {AbortSignal} signal
 * @returns {Promise<string>}
 */
async function lastLines(task, signal) {
  const response = await request(url`/tasks/${task}/logs`, { query: { ...DOCKER_QUERY, tail: 10 }, signal });
  const lines = [];
  for await (const { raw } of dockerEntries(response)) lines.push(parseAnsi(raw).map((span) => span.text).join(''));
  return lines.map((line) => line.trimEnd()).join('\n');
}

/**
 * @param {{name: string}} props
 * @returns {View}
 */
function Volumes({ name }) {
  // A volume is created, and receives its files, when a task starts.
  const version = servicesOf(name).map((service) => `${service.running} ${service.update?.state}`).join();
  const { Message, Volumes: states } = protectionOf(name) ?? {};
  const volumes = useRefreshed((signal) => volumesOf(name, signal), JSON.stringify([version, Message, states]));
  const skipped = useRefreshed((signal) => get(url`/bramble/stacks/${name}/skipped-files`, { signal }), version);
  const columns = [
    { title: 'Name', cell: (it) => html`<a href=${href('storage', volumeKey(it))}>${displayName(it)}</a>` },
    { title: 'State', cell: (it) => html`<${Badge} ...${statusOf(it.Status)} />` },
    { title: 'Node', cell: (it) => it.Hostname },
    { title: 'Replication', wide: true, cell: (it) => html`<${ReplicationState} volume=${it} />` },
    { title: 'Last backup', cell: (it) => html`<${BackupAge} volume=${it} />` },
    { title: 'Size', align: 'end', cell: (it) => html`<${Size} volume=${it} />` },
  ];
  const empty = html`<${Empty} title="No volumes">Files that its containers write are lost when they restart.<//>`;
  return html`
    ${skipped.data?.map((text) => html`<${Notice} tone="warning" title="Some files were not delivered">${text}<//>`)}
    <${Card} flush title="Volumes"><${Resource} of=${volumes}>${(rows) => html`
      <${Table} label="Volumes" rows=${rows} rowKey=${volumeKey} columns=${columns} empty=${empty} />`}<//><//>`;
}
