// The logs of one or more services, on one connection.

import { request, url } from '../../lib/api.js';
import { shortId } from '../../lib/format.js';
import { nodes, taskName, tasksOf } from '../../lib/live.js';
import { Card, Empty, html, Notice } from '../../ui.js';
import { DOCKER_QUERY, dockerEntries } from './log-buffer.js';
import { LogViewer } from './log-viewer.js';

/** @import {Service, View} from '../../lib/types.js' */
/** @import {Entry} from './log-buffer.js' */

const NAME_TIMEOUT = 1000;
const NAME_POLL_INTERVAL = 100;

/**
 * A task's first line can arrive before the live view has the task.
 * @param {string[]} serviceIds @param {string} id @returns {Promise<string>}
 */
async function findTaskName(serviceIds, id) {
  for (let waited = 0; waited < NAME_TIMEOUT; waited += NAME_POLL_INTERVAL) {
    const task = serviceIds.flatMap((service) => tasksOf(service)).find((it) => it.id === id);
    if (task) return taskName(task);
    await new Promise((resolve) => setTimeout(resolve, NAME_POLL_INTERVAL));
  }
  return shortId(id);
}

/** @param {Response} response @param {string[]} serviceIds @returns {AsyncGenerator<Entry>} */
async function* withTaskNames(response, serviceIds) {
  const names = new Map();
  for await (const entry of dockerEntries(response)) {
    if (entry.origin && !names.has(entry.origin)) names.set(entry.origin, await findTaskName(serviceIds, entry.origin));
    yield { ...entry, label: names.get(entry.origin) };
  }
}

/** @param {{services: Service[], name: string}} props `name` names the downloaded file. @returns {View} */
export function ServiceLogs({ services, name }) {
  const ids = services.map((service) => service.id);
  if (ids.length === 0) return html`<${Card}><${Empty} title="No logs">There are no services.<//><//>`;
  /** @type {import('./log-viewer.js').Open} */
  const open = async (range, signal) => {
    const options = { query: { ...DOCKER_QUERY, ...range, details: true, service: ids }, signal };
    const response = await request('/bramble/service-logs', options).catch((error) => {
      if (error.status !== 404) throw error;
      if (ids.length > 1) throw new Error(`${error.message}; try the log of a single service`);
      // An older leader has only Docker's endpoint.
      return request(url`/services/${ids[0]}/logs`, options);
    });
    return withTaskNames(response, ids);
  };
  const used = new Set(ids.flatMap((id) => tasksOf(id)).map((task) => task.board));
  const down = nodes().filter((node) => node.state === 'down' && used.has(node.id)).map((node) => node.name);
  const leader = nodes().find((node) => node.role === 'leader');
  return html`
    ${down.length > 0 && html`<${Notice} tone="warning" title="Some lines may be missing">
      Logs stay on the node that ran the task. Down: ${down.join(', ')}.
    <//>`}
    <${LogViewer} key=${name} name=${name} open=${open} route=${`${leader?.id} ${ids}`} />`;
}
