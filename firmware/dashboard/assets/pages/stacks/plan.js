// The changes of a deployment or rollback, and the dialog that confirms them.

import { count } from '../../lib/format.js';
import { servicesOf, stacks } from '../../lib/live.js';
import { Checkbox, FormDialog, html, Icon, loadStyles, Notice, useState } from '../../ui.js';
import { layerNote } from '../trash/layers.js';
import { withoutCommand } from '../trash/undo.js';
import { InitialData } from './initial-data.js';

await loadStyles('/pages/stacks.css');

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('../../lib/api-types.js').Difference} Difference
 * @typedef {import('../../lib/api-types.js').Change} Change
 * @typedef {import('../../lib/api-types.js').StackPlan} StackPlan
 * @typedef {{plan: StackPlan, apply: () => Promise<void>}} Planned
 */

const GROUPS = [
  { action: 'remove', title: 'Will be removed', icon: 'trash-2' },
  { action: 'change', title: 'Will be changed', icon: 'pencil' },
  { action: 'create', title: 'Will be created', icon: 'plus' },
];

/**
 * @param {{plan: StackPlan, children?: View}} props The children are shown with the removals.
 * @returns {View}
 */
export function Plan({ plan, children }) {
  const groups = GROUPS.map((it) => ({ ...it, changes: plan.Changes.filter((change) => change.Action === it.action) }));
  const isStopped = stacks().some((stack) => stack.name === plan.Name && stack.is_stopped);
  const warnings = [...(isStopped ? ['The stack is stopped, and will be started.'] : []), ...plan.Warnings];
  return html`<div class="column">
    ${plan.Changes.length === 0 && html`<p>No changes to services, networks, secrets or configs.</p>`}
    ${groups.map(({ action, title, icon, changes }) => changes.length > 0 && html`<div class="stack-plan ${action}">
      <h3><${Icon} name=${icon} />${title}</h3>
      <ul aria-label=${title}>${changes.map((change) => html`<li>
        <span class="stack-kind">${change.Kind}</span> <strong>${change.Name}</strong>
        ${change.Differences.map((difference) => html`<${DifferenceRow} ...${difference} />`)}
      </li>`)}</ul>
      ${action === 'remove' && children}
    </div>`)}
    ${warnings.length > 0 && html`<${Notice} tone="warning" title=${count(warnings.length, 'warning')}>
      ${warnings.map((warning) => html`<p>${withoutCommand(warning)}</p>`)}
    <//>`}
  </div>`;
}

/**
 * @param {{title: string, submit: string, plan: StackPlan, onApply: () => Promise<unknown>, onClose: () => void,
 *   children?: View}} props
 * @returns {View}
 */
export function PlanDialog({ title, submit, plan, onApply, onClose, children }) {
  const [isConfirmed, setIsConfirmed] = useState(false);
  const [pendingFiles, setPendingFiles] = useState(0);
  const kinds = plan.Changes.filter((change) => change.Action === 'remove').map((change) => change.Kind);
  const removed = [...new Set(kinds)].map((kind) => count(kinds.filter((it) => it === kind).length, kind)).join(', ');
  const [known] = useState(servicesOf(plan.Name).map((service) => service.id));
  /** @type {() => Promise<void>} */
  const apply = async () => {
    // Docker's client adds services without a new revision. They would be pruned without a confirmation.
    const added = servicesOf(plan.Name).find((service) => !known.includes(service.id));
    if (added) throw new Error(`the service ${added.name} is newer than this plan: close it and review again`);
    await onApply();
  };
  return html`<${FormDialog} wide title=${title} submit=${submit} onSubmit=${apply} onClose=${onClose}
    danger=${kinds.length > 0} disabled=${(kinds.length > 0 && !isConfirmed) || pendingFiles > 0}>
    ${children}
    <${Plan} plan=${plan}>
      <${Checkbox} label=${`Remove ${removed}`} checked=${isConfirmed} onChange=${setIsConfirmed}
        hint=${`Volumes are kept. A removed service loses its logs. ${layerNote(true)}`} />
    <//>
    ${plan.Data && html`<${InitialData} destinations=${plan.Data}
      onPending=${(change) => setPendingFiles((total) => total + change)} />`}
    ${pendingFiles > 0 && html`<p class="muted">Upload or clear the chosen files to continue.</p>`}
  <//>`;
}

/**
 * @param {Difference} props
 * @returns {View}
 */
function DifferenceRow({ Field, Old, New }) {
  /** @type {(value: string) => View} */
  const show = (value) => value.replace(/(sha256:[0-9a-f]{12})[0-9a-f]{52}/g, '$1') || html`<em>not set</em>`;
  const [before, after] = Field === 'volumes' ? [ownMounts(Old, New), ownMounts(New, Old)] : [Old, New];
  return html`<div class="stack-difference mono small">
    <span>${Field.match(/[^._]*[._]?/g)?.map((part) => html`${part}<wbr />`)}</span>
    <span><span class="muted">${show(before)}</span> → ${show(after)}</span>
  </div>`;
}

/**
 * @param {string} mounts
 * @param {string} others
 * @returns {string} The mounts that are not among the others, with the labels of relative paths abbreviated.
 */
function ownMounts(mounts, others) {
  const own = mounts.split(', ').filter((mount) => !others.split(', ').includes(mount));
  const isReordered = own.length === 0 && mounts.length === others.length;
  return (isReordered ? mounts : own.join(', '))
    .replace(/labels\.bramble\.content=sha256:(\w{12})\w+/g, '(files $1)')
    .replace(/labels\.bramble\.directory=(.*?) nocopy=true/g, 'from $1');
}

/**
 * A deployment resolves tags again, so it can upgrade a service that was not edited.
 * @param {StackPlan} plan
 * @returns {string[]} A warning for each.
 */
export function movedTags({ Changes }) {
  /** @type {(image: string) => string} */
  const tag = (image) => image.split('@')[0];
  return Changes.flatMap(({ Name, Differences }) => Differences
    .filter(({ Field, Old, New }) => Field === 'image' && tag(Old) === tag(New))
    .map(({ New }) => `${Name} gets another version of ${tag(New)}. If it migrates data, back that up first.`));
}
