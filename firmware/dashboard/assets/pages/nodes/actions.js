// Drains, activates, reboots and powers off a node, each after a preview of the effects.

import { get, post, saveFile, url } from '../../lib/api.js';
import { capitalize } from '../../lib/format.js';
import { Button, Dialog, FormDialog, html, Menu, Resource, toast, useResource, useState } from '../../ui.js';
import { Effects } from './effects.js';
import { RenameDialog, ResetDialog } from './identity.js';
import { RetireDialog } from './retire.js';

/** @import {Node, View} from '../../lib/types.js' */

const DIAGNOSTICS_TIMEOUT = 20_000;
const OPERATIONS = {
  drain: {
    label: 'Drain',
    progress: 'Draining',
    text: 'It runs no tasks until you activate it. Its volumes and standalone containers stay.',
  },
  reboot: { label: 'Reboot', progress: 'Rebooting', text: 'Its containers stop. Until it is back:' },
  off: {
    label: 'Power off',
    progress: 'Powering off',
    text: 'It cannot be switched on remotely: you will have to reconnect its power. While it is off:',
  },
};

/** @param {Node} node @returns {boolean} Whether it responds to requests, which a witness never does. */
export const isServing = (node) => node.state === 'ready' && node.role !== 'witness';

/** @param {Node} node @returns {string} */
export function summary({ role, addresses }) {
  return [capitalize(role), addresses[0]].filter(Boolean).join(' · ');
}

/** @param {string} id @param {(spec: Record<string, any>) => object} changes @returns {Promise<void>} */
export async function updateNode(id, changes) {
  const { Spec, Version } = await get(url`/nodes/${id}`);
  await post(url`/nodes/${id}/update?version=${Version.Index}`, { ...Spec, ...changes(Spec) });
}

/** Saves the nodes' redacted reports as one file. @param {Node[]} all @returns {Promise<void>} */
export async function downloadDiagnostics(all) {
  const reports = [];
  for (const { id, name, state } of all.filter((node) => node.role !== 'witness')) {
    try {
      if (state !== 'ready') throw new Error('the node is unreachable');
      const signal = AbortSignal.timeout(DIAGNOSTICS_TIMEOUT);
      reports.push({ id, name, report: await get(url`/bramble/node/diagnostics?node=${id}`, { signal }) });
    } catch (error) {
      reports.push({ id, name, error: error.message });
      toast(`No report from ${name}: ${error.message}`, 'warning');
    }
  }
  if (!reports.some((it) => it.report)) return;
  saveFile(JSON.stringify(reports, null, 2), 'bramble-diagnostics.json');
  toast('Secrets are redacted, but names and addresses are not. Read the file before you share it.');
}

/** @param {{node: Node, operation: string, onClose: () => void}} props @returns {View} */
function OperationDialog({ node, operation, onClose }) {
  const isDrain = operation === 'drain';
  const path = isDrain ? url`/bramble/nodes/${node.id}/drain-plan` : url`/bramble/rehearsal?lose=${node.id}`;
  const plan = useResource((signal) => get(path, { signal }), [path]);
  const effects = html`<${Resource} of=${plan}>${(data) => html`<${Effects} plan=${data} />`}<//>`;
  if (operation === 'rehearse') {
    return html`<${Dialog} wide title=${`If ${node.name} failed`} onClose=${onClose}>${effects}<//>`;
  }
  const { label, progress, text } = OPERATIONS[operation];
  /** @returns {Promise<void>} */
  const run = async () => {
    if (isDrain) await updateNode(node.id, () => ({ Availability: 'drain' }));
    else await post(url`/bramble/power/${operation}?node=${node.id}`);
    toast(`${progress} ${node.name}.`);
  };
  // A preview needs a quorum, and a reboot may be the way to regain it.
  return html`<${FormDialog} wide danger title=${`${label} ${node.name}?`} onSubmit=${run} onClose=${onClose}
    submit=${plan.error ? `${label} without a preview` : label} disabled=${!plan.data && !plan.error}>
    <p>${text}</p>
    ${effects}
  <//>`;
}

/** @param {{node: Node, isAppliance?: boolean}} props @returns {View} */
export function NodeActions({ node, isAppliance }) {
  const [operation, setOperation] = useState('');
  /** @returns {Promise<void>} */
  const activate = async () => {
    await updateNode(node.id, () => ({ Availability: 'active' }));
    toast(`Activated ${node.name}.`);
  };
  const OpenDialog = { rename: RenameDialog, reset: ResetDialog, retire: RetireDialog }[operation] ?? OperationDialog;
  const items = [
    { label: 'Rename', icon: 'pencil', onSelect: () => setOperation('rename') },
    { label: 'Download diagnostics', icon: 'download', onSelect: () => downloadDiagnostics([node]) },
    isAppliance && { label: 'Reboot', icon: 'rotate-cw', danger: true, onSelect: () => setOperation('reboot') },
    isAppliance && { label: 'Power off', icon: 'power', danger: true, onSelect: () => setOperation('off') },
    { label: 'Retire', icon: 'log-out', danger: true, onSelect: () => setOperation('retire') },
    { label: 'Reset', icon: 'undo-2', danger: true, onSelect: () => setOperation('reset') },
  ];
  return html`
    ${node.state === 'ready' && html`
      <${Button} icon="unplug" onClick=${() => setOperation('rehearse')}>Rehearse failure<//>`}
    ${node.role !== 'witness' && (node.availability === 'active'
      ? html`<${Button} changes icon="log-out" onClick=${() => setOperation('drain')}>Drain<//>`
      : html`<${Button} changes kind="primary" icon="play" onClick=${activate}>Activate<//>`)}
    ${isServing(node) && html`<${Menu} label=${`Actions for ${node.name}`} items=${items} />`}
    ${operation && html`<${OpenDialog} node=${node} operation=${operation} onClose=${() => setOperation('')} />`}`;
}
