// The page of one node.

import { get, url } from '../../lib/api.js';
import { bytes, count, duration } from '../../lib/format.js';
import { readings, taskName, tasksOn } from '../../lib/live.js';
import { conditionsOf } from '../../lib/problems.js';
import { href } from '../../lib/router.js';
import { nodeStatus } from '../../lib/status.js';
import {
  Ago, Button, Card, Empty, Facts, html, Notice, PageHeader, Problems, Table, Tabs, Tag, useResource,
} from '../../ui.js';
import { CPU, MEMORY, UsageCharts } from '../services/charts.js';
import { TaskState } from '../services/tasks.js';
import { Why } from '../services/why.js';
import { isServing, NodeActions, summary } from './actions.js';
import { Containers } from './containers.js';
import { NodeLogs } from './logs.js';
import { RetirementProgress } from './retire.js';
import { NodeSelfTest } from './self-test.js';

/** @import {Node, View} from '../../lib/types.js' */

const TASK_COLUMNS = [
  { title: 'Task', cell: (task) => html`<a href=${href('services', task.name)}>${taskName(task)}</a>` },
  { title: 'State', cell: (task) => html`<${TaskState} task=${task} />` },
  { title: 'Since', wide: true, cell: (task) => html`<${Ago} time=${task.since} />` },
];

/** @param {{node: Node}} props @returns {View} */
function Charts({ node }) {
  const current = readings(node.id);
  /** @param {number} [total] @returns {object} */
  const outOf = (total) => (total ? { top: () => total, detail: `of ${bytes(total)}` } : {});
  const measures = [
    { ...CPU, top: () => 100, detail: 'of all cores' },
    { ...MEMORY, ...outOf(current?.memory_total_bytes) },
    { ...MEMORY, key: 'disk_used_bytes', title: 'Disk', ...outOf(current?.disk_total_bytes) },
    typeof current?.temperature_celsius === 'number'
      && { key: 'temperature_celsius', title: 'Temperature', format: (it) => `${Math.round(it)} °C`, top: () => 100 },
  ];
  return html`<${UsageCharts} path=${url`/bramble/node/usage?node=${node.id}`} measures=${measures.filter(Boolean)} />`;
}

/** @param {{node: Node, isAppliance?: boolean}} props @returns {View} */
function Details({ node, isAppliance }) {
  const { data } = useResource((signal) => get(url`/nodes/${node.id}`, { signal }), [], { interval: 10_000 });
  const labels = Object.entries(data?.Spec.Labels ?? {}).map((pair) => html`<${Tag}>${pair.join('=')}<//>`);
  const { NanoCPUs, MemoryBytes } = data?.Description.Resources ?? {};
  const hardware = [node.architecture, NanoCPUs && count(NanoCPUs / 1e9, 'core'), MemoryBytes && bytes(MemoryBytes)];
  const uptime = isServing(node) && readings(node.id)?.uptime_seconds;
  return html`<${Card} title="Details"><${Facts} items=${[
    ['Addresses', [...new Set(node.addresses)].join(', ')],
    ['Hardware', hardware.filter(Boolean).join(', ')],
    ['Version', isAppliance
      ? html`<a href=${`${href('nodes')}?tab=os`}>Bramble ${node.version}</a>`
      : `Bramble ${node.version}${isAppliance === false ? ' on a Linux host' : ''}`],
    uptime && ['Uptime', duration(1000 * uptime)],
    labels.length > 0 && ['Labels', html`<div class="row">${labels}</div>`],
    ['ID', html`<span class="mono">${node.id}</span>`],
  ]} /><//>`;
}

/** @param {{node: Node}} props @returns {View} */
function Warnings({ node }) {
  const replace = html`<${Button} href=${href('nodes', node.id, 'replace')}>Replace node<//>`;
  return html`
    <${Problems} detailed problems=${conditionsOf(({ id }) => id === node.id)} except="remove_node" />
    ${node.state === 'down' && html`<${Notice} actions=${replace}>If it cannot be repaired, replace it.<//>`}
    ${node.role === 'witness' && html`<${Notice} title="This node is a witness">
      It votes so that either of two nodes can take over. It runs no tasks, and its log is only on its own machine.
    <//>`}`;
}

/** @param {{node: Node, tab?: string}} props @returns {View} */
export function NodePage({ node, tab }) {
  const isUp = isServing(node);
  const path = url`/bramble/os?node=${node.id}`;
  const system = useResource(async (signal) => (isUp ? get(path, { signal }) : {}), [isUp], { interval: 30_000 });
  // The self-test's tab stays while the node reboots.
  const isTested = tab === 'self-test';
  const current = isTested || (isUp && tab === 'logs') ? tab : 'overview';
  const tabs = [
    { id: 'overview', label: 'Overview', href: href('nodes', node.id) },
    { id: 'logs', label: 'Logs', href: href('nodes', node.id, 'logs') },
    (isTested || system.data?.is_appliance)
      && { id: 'self-test', label: 'Self-test', href: href('nodes', node.id, 'self-test') },
  ].filter(Boolean);
  return html`
    <${PageHeader} title=${node.name} subtitle=${summary(node)} status=${nodeStatus(node)}
      parents=${[{ label: 'Nodes', href: href('nodes') }]}>
      <${NodeActions} node=${node} isAppliance=${system.data?.is_appliance} />
    <//>
    <${RetirementProgress} node=${node} />
    <${Warnings} node=${node} />
    ${(isUp || isTested) && html`<${Tabs} label="Node" current=${current} tabs=${tabs} />`}
    ${isTested && html`<${NodeSelfTest} node=${node} />`}
    ${current === 'logs' && html`<${NodeLogs} node=${node} />`}
    ${current === 'overview' && html`
      ${isUp && html`<${Charts} node=${node} />`}
      <div class="split">
        <${Card} title="Status">
          <div class="column"><${Why} id=${node.id} isExplained=${node.state === 'down'} /></div>
        <//>
        <${Details} node=${node} isAppliance=${system.data?.is_appliance} />
      </div>
      ${node.role !== 'witness' && html`<${Card} title="Tasks" flush>
        <${Table} label="Tasks" rows=${tasksOn(node.id)} rowKey=${(task) => task.id} columns=${TASK_COLUMNS}
          empty=${html`<${Empty} title="No tasks on this node" />`} />
      <//>`}
      ${isUp && html`<${Containers} node=${node} />`}`}`;
}
