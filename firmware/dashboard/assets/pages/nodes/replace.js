// Guides through the replacement of a dead node. Each step reads the cluster's state, so it can be resumed.

import { del, get, url } from '../../lib/api.js';
import { cluster, node as findNode, services, tasksOf } from '../../lib/live.js';
import { href, navigate } from '../../lib/router.js';
import { nodeStatus, serviceStatus } from '../../lib/status.js';
import {
  Badge, Button, Card, confirm, Empty, html, Notice, PageHeader, PendingNodes, Resource, Table, toast, useResource,
} from '../../ui.js';
import { LostVolumes } from '../storage/lost.js';
import { AddNodeHelp } from './add.js';
import { RetireButton, RetirementProgress } from './retire.js';
import { Labels, References } from './successor.js';

/** @import {Node, Service, View} from '../../lib/types.js' */

/** @param {Service} service @param {Node} node @param {Record<string, any>} [spec] @returns {string} */
function whereabouts(service, node, spec) {
  const current = tasksOf(service.id).filter((task) => task.desired === 'running');
  if (current.some((task) => task.board === node.id && task.slot !== node.id)) return `Waits for ${node.name}`;
  const waiting = current.find((task) => !task.board);
  if (waiting) return `Waits: ${waiting.error || waiting.message}`;
  const hosts = new Set(current.filter((it) => it.board !== node.id).map((it) => findNode(it.board)?.name));
  const isEmpty = spec?.Labels?.['bramble.volume'] === 'leave';
  return hosts.size === 0 ? '–' : `On ${[...hosts].sort().join(', ')}${isEmpty ? ', without its local data' : ''}`;
}

/** @param {{node: Node, specs: Record<string, any>[]}} props @returns {View} */
function Affected({ node, specs }) {
  const rows = services().filter((service) => tasksOf(service.id).some((task) => task.board === node.id));
  const columns = [
    { title: 'Service', cell: (it) => html`<a href=${href('services', it.name)}>${it.name}</a>` },
    { title: 'State', cell: (it) => html`<${Badge} ...${serviceStatus(it)} />` },
    { title: 'Now', cell: (it) => whereabouts(it, node, specs.find((spec) => spec.Name === it.name)) },
  ];
  return html`<${Card} title="1. Review what ran on it" flush
    description="Standalone containers are not listed. Create them again on another node.">
    <${Table} label="Affected services" rows=${rows} rowKey=${(it) => it.id} columns=${columns}
      empty=${html`<${Empty} title="No service ran on this node" />`} />
  <//>`;
}

/** @param {Node} node @returns {Promise<string[]>} The data that only this node has, and what happens to its users. */
async function dataLosses(node) {
  const paths = ['/bramble/storage', url`/bramble/rehearsal?lose=${node.id}`];
  const [storage, rehearsal] = await Promise.all(paths.map((path) => get(path)));
  const recorded = storage.Volumes.filter((volume) => volume.NodeID === node.id);
  // While a node runs a release without the volume catalog, nothing holds a service back after the removal.
  const untracked = rehearsal.volumes.filter(({ name, board }) =>
    board === node.name && !recorded.some((volume) => volume.Name === name));
  return [
    ...recorded.filter((volume) => volume.NeedsRestore).map(({ Name, Services, LatestBackup }) => {
      const users = Services.length > 0 ? `: ${Services.join(', ')} will wait until you restore or discard it` : '';
      return `Volume ${Name}, which has ${LatestBackup ? 'a' : 'no'} backup${users}`;
    }),
    ...untracked.map(({ name, services }) => `Volume ${name}: ${services.join(', ')} may start with an empty one`),
  ];
}

/** @param {Node} node @returns {Promise<void>} */
async function remove(node) {
  const files = 'Logs, standalone containers and backups that are stored only on this node';
  const isRemoved = await confirm({
    title: `Remove ${node.name} from the cluster?`,
    message: 'This cannot be undone. It can return only as a new node.',
    losses: node.role === 'witness' ? ['Its vote'] : [...(await dataLosses(node)), files],
    action: 'Remove node',
    typeName: node.name,
    // Without `force`, the server refuses if the node has come back.
    run: () => del(url`/nodes/${node.id}`),
  });
  if (!isRemoved) return;
  toast(`Removed ${node.name}.`);
  navigate(href('nodes'));
}

/** @param {{node: Node}} props @returns {View} */
function Removal({ node }) {
  return html`<${Button} changes kind="danger" icon="trash-2" onClick=${() => remove(node)}>Remove node<//>`;
}

/** @param {{node: Node}} props @returns {View} */
function Steps({ node }) {
  const all = useResource((signal) => get('/services', { signal }), [], { interval: 10_000 });
  const specs = (all.data ?? []).map((service) => service.Spec);
  return html`
    <${Notice} title="If only the board is broken">
      Put its SD card or disk into another board. The node returns with its data, and you can skip these steps.
    <//>
    <${Notice} title="To do it in one step" actions=${html`<${RetireButton} node=${node} />`}>
      Retiring the node restores its volumes from their newest backups on a successor, and then removes it.
    <//>
    <${Affected} node=${node} specs=${specs} />
    <${Card} title="2. Choose a successor" description="A new node is optional if the others have enough capacity.">
      <div class="column">
        <${PendingNodes} />
        <details><summary>Add a new node</summary><${AddNodeHelp} /></details>
        <${Labels} node=${node} />
        <${Resource} of=${all}>${() => html`<${References} node=${node} specs=${specs} />`}<//>
      </div>
    <//>
    <${Card} title="3. Recover its data"
      description="Services wait for these volumes. To wait for the node to return instead, do nothing.">
      <div class="column"><${LostVolumes} nodeId=${node.id} /></div>
    <//>
    <${Card} title="4. Remove it">
      <div class="row between">
        <p>If it stored backups of other nodes, <a href=${href('storage')}>back up those volumes again</a>.</p>
        <${Removal} node=${node} />
      </div>
    <//>`;
}

/** @param {{node: Node}} props @returns {View} */
function Guide({ node }) {
  if (node.state !== 'down' && !cluster().has_quorum) {
    return html`<${Notice} tone="bad" title="The cluster has no quorum">
      Bring managers back. If most are permanently lost, run <code>docker swarm init --force-new-cluster</code>
      ${' '}on a surviving one.
    <//>`;
  }
  if (node.state !== 'down') {
    return html`<${Card}><${Empty} icon="server" title=${`${node.name} is not down`}>
      <p>Retiring a working node moves its data, backups and vote to another one, and then removes it.</p>
      <${RetireButton} node=${node} />
    <//><//>`;
  }
  if (node.role !== 'witness') return html`<${Steps} node=${node} />`;
  return html`<${Card}><div class="row between">
    <p>A witness has no tasks or volumes. Remove it, then run <code>bramble witness</code> on another machine.</p>
    <${Removal} node=${node} />
  </div><//>`;
}

/** @param {{node: Node}} props @returns {View} */
export function Replacement({ node }) {
  const parents = [{ label: 'Nodes', href: href('nodes') }, { label: node.name, href: href('nodes', node.id) }];
  return html`
    <${PageHeader} title=${`Replace ${node.name}`} parents=${parents} status=${nodeStatus(node)} />
    <${RetirementProgress} node=${node} />
    <${Guide} node=${node} />`;
}
