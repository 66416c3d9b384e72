// The start page: what needs attention, the applications, the nodes and recent activity.

import { bytes, capitalize, count } from '../lib/format.js';
import { nodes, readings, services, tasksOn } from '../lib/live.js';
import { conditions } from '../lib/problems.js';
import { href } from '../lib/router.js';
import { nodeStatus } from '../lib/status.js';
import { useSurvival } from '../ui/applications.js';
import { Activity, Ago, Badge, Button, Card, html, NodeMeters, PageHeader } from '../ui.js';
import { PendingNodes, Problems, Stat } from '../ui.js';
import { Applications, applications, FirstSteps, NEW_STACK } from './overview/applications.js';
import { LastCheck, OsOffer, useOsUpdates } from './overview/os-offer.js';
import { ProtectionNotice } from './overview/protection.js';

/** @import {Node, View} from '../lib/types.js' */

/** The temperature at which a Raspberry Pi starts to throttle. */
const HOT_CELSIUS = 80;
const UPDATES_INTERVAL = 30_000;

/** @type {() => View} */
export default function Overview() {
  const total = services().length;
  const updates = useOsUpdates(UPDATES_INTERVAL).data;
  return html`
    <${PageHeader} title="Overview" subtitle="${count(total, 'service')} on ${count(nodes().length, 'node')}">
      ${total > 0 && html`<${Button} icon="refresh-cw" href="#/stacks?updates=1">Image updates<//>`}
      ${total > 0 && html`<${Button} changes icon="plus" href=${NEW_STACK}>New stack<//>`}
      ${total > 0 && html`<${Button} changes kind="primary" icon="store" href=${href('apps')}>Install an app<//>`}
    <//>
    <${PendingNodes} />
    <${Problems} problems=${conditions()} />
    <${OsOffer} updates=${updates} />
    ${total > 0 && html`<${ProtectionNotice} /><${Summary} />`}
    <div class="overview">
      <${total > 0 ? Applications : FirstSteps} />
      <div class="column">
        <${Card} title="Nodes" flush>
          <ul class="overview-nodes">${nodes().map((it) => html`<${NodeSummary} key=${it.id} node=${it} />`)}</ul>
        <//>
        ${total > 0 && html`<${Card} title="Recent activity"><${Activity} limit=${6} /><//>`}
        <${LastCheck} updates=${updates} />
      </div>
    </div>`;
}

/** @type {() => View} */
function Summary() {
  const all = applications();
  const running = all.filter((it) => it.status.tone === 'good');
  const ready = nodes().filter((it) => it.state === 'ready');
  const verdicts = new Map(useSurvival().map((it) => [it.service, it.verdict]));
  const rehearsed = all.map((it) => it.services.flatMap(({ id }) => verdicts.get(id) ?? [])).filter((it) => it.length);
  const surviving = rehearsed.filter((it) => it.every((verdict) => verdict === 'survives'));
  const measured = ready.filter((it) => it.role !== 'witness').flatMap((it) => readings(it.id) ?? []);
  const usedMemory = measured.reduce((sum, it) => sum + it.memory_used_bytes, 0);
  const totalMemory = measured.reduce((sum, it) => sum + it.memory_total_bytes, 0);
  return html`<div class="stats">
    <${Stat} label="Applications" icon="layers" value="${running.length} of ${all.length}" detail="running" />
    <${Stat} label="Nodes" icon="server" value="${ready.length} of ${nodes().length}" detail="online" />
    <${Stat} label="Failover" icon="shield-check" detail="survive a lost node"
      value=${rehearsed.length > 0 ? `${surviving.length} of ${rehearsed.length}` : '–'} />
    <${Stat} label="Memory" icon="activity" value=${totalMemory ? bytes(usedMemory) : '–'}
      detail=${totalMemory ? `used of ${bytes(totalMemory)}` : 'no readings'} />
  </div>`;
}

/** @type {(props: {node: Node}) => View} */
function NodeSummary({ node }) {
  const temperature = readings(node.id)?.temperature_celsius;
  const details = html`
    <p class="muted small">
      ${capitalize(node.role)} · ${count(tasksOn(node.id).filter((it) => it.state === 'running').length, 'task')}
      ${temperature != null && html`${' · '}
        <span class=${temperature >= HOT_CELSIUS ? 'text-warning' : ''}>${Math.round(temperature)} °C</span>`}
    </p>
    <${NodeMeters} id=${node.id} />`;
  return html`<li>
    <div class="row between">
      <a class="name" href=${href('nodes', node.id)}>${node.name}</a><${Badge} ...${nodeStatus(node)} />
    </div>
    ${node.state === 'ready' ? details : html`<p class="muted small">Lost <${Ago} time=${node.since} /></p>`}
  </li>`;
}
