// Carries a dead node's labels over to another node, and lists the settings that still name it.

import { get } from '../../lib/api.js';
import { service as findService, nodes } from '../../lib/live.js';
import { href } from '../../lib/router.js';
import {
  Badge, Button, confirm, html, Notice, Resource, SelectField, Table, Tag, useResource, useState,
} from '../../ui.js';
import { isServing, updateNode } from './actions.js';

/** @import {Node, View} from '../../lib/types.js' */

const ROLLOUT_LABEL = 'bramble.os-update';
const NODE_CONSTRAINT = /^\s*node\.(?:hostname|id)\s*==\s*(.*?)\s*$/i;

/** @param {{node: Node, specs: Map<string, {Labels: object}>, onChange: () => void}} props @returns {View} */
function LabelTransfer({ node, specs, onChange }) {
  const [choice, setChoice] = useState('');
  const labels = Object.entries(specs.get(node.id)?.Labels ?? {}).filter(([key]) => key !== ROLLOUT_LABEL);
  if (labels.length === 0) return html`<p class="muted">${node.name} has no node labels to carry over.</p>`;
  const candidates = nodes().filter(isServing);
  const target = candidates.find((it) => (choice ? it.id === choice : it.name === node.name));
  const existing = new Map(Object.entries(specs.get(target?.id ?? '')?.Labels ?? {}));
  const changes = labels.filter(([key, value]) => existing.get(key) !== value);
  /** @param {Node} destination @returns {Promise<void>} */
  const copy = ({ id, name }) => confirm({
    title: `Copy the labels to ${name}?`,
    message: `Services that require these labels can then run on ${name}.`,
    losses: changes.filter(([key]) => existing.has(key)).map(([key]) => `Its label ${key}=${existing.get(key)}`),
    action: 'Copy labels',
    danger: false,
    run: () => updateNode(id, ({ Labels }) => ({ Labels: { ...Labels, ...Object.fromEntries(labels) } })),
  }).then(onChange);
  const options = [{ id: '', name: 'Select a node' }, ...candidates].map((it) => ({ value: it.id, label: it.name }));
  return html`<div class="row">
    <span>Node labels</span>
    ${labels.map((pair) => html`<${Tag}>${pair.join('=')}<//>`)}
    <span class="grow"></span>
    <${SelectField} inline label="Copy to" value=${target?.id ?? ''} onChange=${setChoice} options=${options} />
    ${changes.length === 0
      ? html`<${Badge} tone="good" label="Copied" />`
      : html`<${Button} changes disabled=${!target} onClick=${() => target && copy(target)}>Copy labels<//>`}
  </div>`;
}

/** @param {{node: Node}} props @returns {View} */
export function Labels({ node }) {
  const all = useResource((signal) => get('/nodes', { signal }), [], { interval: 5000 });
  return html`<${Resource} of=${all}>${(list) => html`
    <${LabelTransfer} node=${node} specs=${new Map(list.map((it) => [it.ID, it.Spec]))} onChange=${all.reload} />`}
  <//>`;
}

/** @param {Node} node @param {Record<string, any>} spec A service's. @returns {string[]} */
function settingsThatName(node, { TaskTemplate, Labels }) {
  const isNameReused = nodes().some((it) => isServing(it) && it.name === node.name);
  const names = isNameReused ? [node.id] : [node.id, node.name.toLowerCase()];
  const constraints = TaskTemplate.Placement?.Constraints ?? [];
  const target = Labels?.['bramble.backup.to'] ?? '';
  return [
    ...constraints.filter((it) => names.includes(NODE_CONSTRAINT.exec(it)?.[1].toLowerCase() ?? '')),
    ...(names.includes(target.split('/')[0].toLowerCase()) ? [`bramble.backup.to=${target}`] : []),
  ];
}

/** @param {{node: Node, specs: Record<string, any>[]}} props @returns {View} */
export function References({ node, specs }) {
  const rows = specs.flatMap((spec) => settingsThatName(node, spec).map((setting) => (
    { name: spec.Name, stack: findService(spec.Name)?.stack, setting })));
  if (rows.length === 0) return html`<p class="muted">No service's constraint or backup target depends on it.</p>`;
  const columns = [
    { title: 'Service', cell: ({ name }) => html`<a href=${href('services', name)}>${name}</a>` },
    { title: 'Setting', cell: ({ setting }) => html`<span class="mono verbatim">${setting}</span>` },
    {
      title: 'How to change it',
      cell: ({ stack }) => (stack
        ? html`<a href=${href('stacks', stack, 'edit')}>Edit stack ${stack}</a>`
        : html`<code>bramble service update</code>`),
    },
  ];
  return html`
    <${Notice} tone="warning" title=${`These settings still name ${node.name}`}>
      Change them before you restore data, or give the new node the same hostname.
    <//>
    <${Table} label="Settings that name the node" rows=${rows} rowKey=${(it) => it.name + it.setting}
      columns=${columns} />`;
}
