// The first tab of a stack: the causes of failures, its services and its volumes.

import { get, url } from '../../lib/api.js';
import { imageName } from '../../lib/format.js';
import { node, servicesOf, tasksOf } from '../../lib/live.js';
import { conditionsOf } from '../../lib/problems.js';
import { protectionOf } from '../../lib/protection.js';
import { href } from '../../lib/router.js';
import { replicas, serviceStatus } from '../../lib/status.js';
import { Activity, Badge, Card, Empty, html, Links, Notice, Problems, Resource, Survival, Table } from '../../ui.js';
import { useEffect, useRef, useResource, withCode } from '../../ui.js';
import { InstalledCard } from '../apps/installed.js';
import { BackupAge, ReplicationState, Size } from '../storage/cells.js';
import { displayName, statusOf, volumeKey } from '../storage/model.js';
import { layerNote } from '../trash/layers.js';
import { volumesOf } from './actions.js';
import { lacksFiles, rolloutOf } from './progress.js';
import { Protection } from './protection.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('../../lib/types.js').Service} Service
 */

/**
 * @param {{name: string}} props
 * @returns {View}
 */
export function Summary({ name }) {
  const services = servicesOf(name);
  const problems = conditionsOf((it) => it.stack === name || (it.kind === 'stack' && it.name === name));
  const isRunning = problems.every((it) => it.severity !== 'critical') && services.some((it) => it.running > 0);
  return html`
    <${Problems} detailed problems=${problems} except=${rolloutOf(name) && 'rollback_stack'} />
    ${lacksFiles(name) && html`<${Notice} title="The cluster does not have this stack's files">
      It was deployed by <code>docker stack deploy</code> or an earlier release. Choose Edit and add its Compose file
      ${' '}to manage it here, with history and rollback.
    <//>`}
    <${InstalledCard} name=${name} />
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
  const empty = html`<${Empty} title="No volumes">A restart replaces its containers. ${layerNote(true)}<//>`;
  return html`
    ${skipped.data?.map((text) => html`<${Notice} tone="warning" title="Some files were not delivered">
      ${withCode(text)} <a href=${href('stacks', name, 'files')}>Edit the files in the volume</a>
    <//>`)}
    <${Card} flush title="Volumes"><${Resource} of=${volumes}>${(rows) => html`
      <${Table} label="Volumes" rows=${rows} rowKey=${volumeKey} columns=${columns} empty=${empty} />`}<//><//>`;
}
