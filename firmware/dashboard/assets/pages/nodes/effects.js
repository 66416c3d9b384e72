// The simulated effects of draining or losing a node.

import { bytes, dateTime, sentence } from '../../lib/format.js';
import { Badge, html, Notice, Table, withCode } from '../../ui.js';

/** @import {View} from '../../lib/types.js' */

const COLUMNS = [
  { title: 'Name', cell: ([name]) => html`<span class="strong">${name}</span>` },
  { title: 'Effect', cell: ([, tone, label]) => html`<${Badge} tone=${tone} label=${label} />` },
  { title: 'Details', cell: ([, , , text]) => withCode(sentence(text)) },
];

/** @param {{size: number | null, backup: string}} volume @returns {string} */
function describeVolume({ size, backup }) {
  const age = backup ? `last backup ${dateTime(backup)}` : 'no known backup';
  return `volume${size === null ? '' : ` of ${bytes(size)}`}, ${age}`;
}

/** @param {{plan: Record<string, any>}} props A rehearsal or a drain plan. @returns {View} */
export function Effects({ plan }) {
  const { answer, moves, waits, ends, volumes = [], replicated = [], images = [] } = plan;
  const rows = [
    ...moves.filter((it) => it.without)
      .map((it) => [it.task, 'bad', 'Starts empty', `on ${it.to}, without ${it.without}`]),
    ...waits.map((it) => [it.task, 'bad', 'Stops', it.reason]),
    ...volumes.map((it) => [it.name, 'bad', 'Unavailable', describeVolume(it)]),
    ...images.map((name) => [name, 'warning', 'Needs a pull', 'no other node has this image']),
    ...replicated.filter((it) => it.is_available).map((it) => [it.name, 'warning', 'One copy left', it.outcome]),
    ...ends.map((name) => [name, 'neutral', 'Ends', 'its service runs one task on each node']),
    ...moves.filter((it) => !it.without).map((it) => [it.task, 'good', 'Moves', `to ${it.to}`]),
  ];
  const tone = plan.has_quorum ? 'warning' : 'bad';
  return html`
    ${answer && html`<${Notice} tone=${plan.is_fine ? 'good' : tone}>${withCode(answer)}<//>`}
    ${rows.length > 0
      ? html`<${Table} label="Effects" rows=${rows} rowKey=${(row) => row.join()} columns=${COLUMNS} />`
      : !answer && html`<p class="muted">No task is affected.</p>`}`;
}
