// Retires a node after a preview, and follows the retirement.

import { del, get, post, url } from '../../lib/api.js';
import { sentence, withLocalTimes } from '../../lib/format.js';
import { nodes } from '../../lib/live.js';
import {
  Button, Checkbox, FormDialog, html, Notice, Resource, SelectField, toast, useResource, useState,
} from '../../ui.js';

/** @import {Node, View} from '../../lib/types.js' */
/** @typedef {import('../../lib/api-types.js').RetirementPlan} Plan */

const POLL_INTERVAL = 2000;

/** @param {Node} node @returns {string} */
const pathOf = (node) => url`/bramble/nodes/${node.id}/retirement`;

/** The API names a shared folder by its bind mount. @param {Plan['obstacles'][number]} obstacle @returns {string} */
function describeObstacle({ item, reason }) {
  const name = item.replace(/^bind mount .*\/bramble-shared\/([^/]+)$/, 'shared folder $1');
  return withLocalTimes(sentence(`${name}: ${reason}`));
}

/** @param {{plan: Plan}} props @returns {View} */
function Preview({ plan: { steps, obstacles } }) {
  return html`
    <ol>${steps.map((step) => html`<li>${withLocalTimes(step)}</li>`)}</ol>
    ${obstacles.length > 0 && html`<${Notice} tone="bad" title="This cannot move">
      <ul>${obstacles.map((obstacle) => html`<li>${describeObstacle(obstacle)}</li>`)}</ul>
    <//>`}`;
}

/** @param {{node: Node, onClose: () => void}} props @returns {View} */
export function RetireDialog({ node, onClose }) {
  const [choice, setChoice] = useState('');
  const [abandons, setAbandons] = useState(false);
  const to = choice || null;
  const plan = useResource(() => post(`${pathOf(node)}?dry-run=1`, { to }), [node.id, to]);
  /** @type {Plan['obstacles']} */
  const obstacles = plan.data?.obstacles ?? [];
  const others = nodes().filter((other) => other.id !== node.id && other.state === 'ready' && other.role !== 'witness');
  const options = [{ id: '', name: 'The least busy node' }, ...others].map(({ id, name }) => ({ value: id, label: name }));
  /** @param {string} id @returns {void} */
  const choose = (id) => {
    setChoice(id);
    setAbandons(false);
  };
  /** @returns {Promise<void>} */
  const start = async () => {
    await post(pathOf(node), { to, abandon: obstacles.map(({ item }) => item) });
    toast(`Retiring ${node.name}.`);
  };
  return html`<${FormDialog} wide danger title="Retire ${node.name}?" submit="Retire" onSubmit=${start}
    onClose=${onClose} disabled=${!plan.data || (obstacles.length > 0 && !abandons)}>
    <p>Applications stop while their volumes move. If this page is served by ${node.name}, continue on another node.</p>
    <${SelectField} label="Successor" value=${choice} onChange=${choose} options=${options} />
    <${Resource} of=${plan}>${(data) => html`<${Preview} plan=${data} />`}<//>
    ${obstacles.length > 0 && html`
      <${Checkbox} label="Retire it anyway, and leave this behind" checked=${abandons} onChange=${setAbandons} />`}
  <//>`;
}

/** @param {{node: Node}} props @returns {View} */
export function RetireButton({ node }) {
  const [isOpen, setOpen] = useState(false);
  return html`
    <${Button} changes icon="log-out" onClick=${() => setOpen(true)}>Retire node<//>
    ${isOpen && html`<${RetireDialog} node=${node} onClose=${() => setOpen(false)} />`}`;
}

/** A retiring node is paused or drained. @param {{node: Node}} props @returns {View} */
export function RetirementProgress({ node }) {
  const isPossible = node.availability !== 'active' && node.role !== 'witness';
  /** An earlier release lacks the route. @param {AbortSignal} signal @returns {Promise<any>} */
  const load = async (signal) => (isPossible ? get(pathOf(node), { signal }).catch(() => ({})) : {});
  const status = useResource(load, [node.id, isPossible], { interval: POLL_INTERVAL });
  if (!status.data?.activity) return null;
  const cancel = html`<${Button} small changes onClick=${() => del(pathOf(node))}>Keep the node<//>`;
  return html`<${Notice} title="${node.name} is being retired" actions=${cancel}>${sentence(status.data.activity)}<//>`;
}
