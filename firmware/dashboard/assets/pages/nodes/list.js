// All nodes, and those that wait for approval.

import { count } from '../../lib/format.js';
import { nodes, readings, taskName, tasksOn } from '../../lib/live.js';
import { conditionsOf } from '../../lib/problems.js';
import { href } from '../../lib/router.js';
import { byUrgency, nodeStatus, taskStatus } from '../../lib/status.js';
import {
  Ago, Badge, Button, Card, Dialog, html, Menu, NodeMeters, Notice, PageHeader, PendingNodes, RejectedNodes, Tabs,
  useState,
} from '../../ui.js';
import { downloadDiagnostics, isServing, summary } from './actions.js';
import { AddNodeHelp } from './add.js';
import { OsUpdates } from './os.js';

/** @import {Node, View} from '../../lib/types.js' */

const TASKS_SHOWN = 12;
const TABS = [
  { id: 'nodes', label: 'All nodes', href: href('nodes') },
  { id: 'os', label: 'OS updates', href: `${href('nodes')}?tab=os` },
];

/** @param {{node: Node}} props @returns {View} */
function TaskList({ node }) {
  const tasks = tasksOn(node.id).sort((one, other) => byUrgency(taskStatus(one), taskStatus(other)));
  return tasks.length > 0 && html`<ul class="findings" aria-label="Tasks on ${node.name}">
    ${tasks.slice(0, TASKS_SHOWN).map((task) => html`<li key=${task.id} class="row between">
      <a href=${href('services', task.name)}>${taskName(task)}</a><${Badge} ...${taskStatus(task)} />
    </li>`)}
    ${tasks.length > TASKS_SHOWN && html`<li class="small muted">and ${tasks.length - TASKS_SHOWN} more</li>`}
  </ul>`;
}

/** @param {{node: Node}} props @returns {View} */
function NodeCard({ node }) {
  const temperature = readings(node.id)?.temperature_celsius;
  return html`<${Card} title=${html`<a href=${href('nodes', node.id)}>${node.name}</a>`} description=${summary(node)}
    actions=${html`<${Badge} ...${nodeStatus(node)} />`}>
    <div class="column">
      ${isServing(node) && html`
        <${NodeMeters} id=${node.id} />
        <div class="row between small muted">
          <span>${count(tasksOn(node.id).length, 'task')}</span>
          ${typeof temperature === 'number' && html`<span>${Math.round(temperature)} °C</span>`}
          <span>Bramble ${node.version}</span>
        </div>`}
      ${node.role === 'witness' && html`<p class="muted">A witness only votes. It runs no tasks.</p>`}
      ${node.state === 'ready'
        ? conditionsOf(({ id }) => id === node.id).map(({ key, title }) => html`
          <a class="small text-warning" href=${href('problems', key)}>${title}</a>`)
        : html`<p class="muted">Stopped responding <${Ago} time=${node.since} />.</p>`}
      ${node.state === 'down' && html`<div class="row">
        <${Button} href=${href('nodes', node.id, 'replace')}>Replace node<//>
      </div>`}
      <${TaskList} node=${node} />
    </div>
  <//>`;
}

/** @param {{tab: string}} props @returns {View} */
export function NodeList({ tab }) {
  const [isAdding, setAdding] = useState(false);
  const all = nodes();
  const ready = all.filter((node) => node.state === 'ready').length;
  const items = [{ label: 'Download diagnostics', icon: 'download', onSelect: () => downloadDiagnostics(all) }];
  return html`
    <${PageHeader} title="Nodes" subtitle=${`${ready} of ${count(all.length, 'node')} online`}>
      <${Button} changes kind="primary" icon="plus" onClick=${() => setAdding(true)}>Add node<//>
      <${Menu} label="Actions for all nodes" items=${items} />
    <//>
    <${PendingNodes} />
    <${Tabs} label="Nodes" current=${tab} tabs=${TABS} />
    ${tab === 'os' ? html`<${OsUpdates} />` : html`
      <div class="grid">${all.map((node) => html`<${NodeCard} key=${node.id} node=${node} />`)}</div>
      <${RejectedNodes} />
      ${all.length === 2 && html`<${Notice} title="Automatic failover needs a third vote">
        If the leader fails, no task is replaced. Add a node, or run <code>bramble witness</code> on another machine.
      <//>`}`}
    ${isAdding && html`<${Dialog} title="Add a node" onClose=${() => setAdding(false)}><${AddNodeHelp} /><//>`}`;
}
