// Dialogs that change where a volume's data is.

import { get, jsonLines, post, request, url } from '../../lib/api.js';
import { bytes, sentence } from '../../lib/format.js';
import {
  FormDialog, html, Notice, Progress, Resource, SelectField, TextField, toast, useResource, useState,
} from '../../ui.js';
import { displayName, nodeOptions, replicationOf, usersOf } from './model.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('./model.js').VolumeDialogProps} VolumeDialogProps
 * @typedef {{names: string[], warnings?: string[]}} MovePlan
 */

const GIBIBYTE = 2 ** 30;

/** @type {(props: VolumeDialogProps) => View} */
export function MoveDialog({ volume, storage, reload, onClose }) {
  const options = nodeOptions(volume.NodeID);
  const [chosen, setTo] = useState('');
  const [progress, setProgress] = useState(/** @type {?object} */ (null));
  const path = url`/bramble/volumes/${volume.Name}`;
  /** @type {(node: string, signal: AbortSignal) => Promise<MovePlan>} */
  const planFor = (node, signal) => get(`${path}/together`, { query: { from: volume.NodeID, to: node }, signal });
  // The default is the first node that the server accepts without a warning.
  const suggested = useResource(async (signal) => {
    const plans = await Promise.all(options.map(({ value }) => planFor(value, signal).catch(() => null)));
    return options.find((_, index) => plans[index] && !plans[index].warnings?.length)?.value ?? '';
  }, []);
  const to = chosen || suggested.data || (options[0]?.value ?? '');
  const plan = useResource((signal) => planFor(to, signal), [to]);
  const move = async () => {
    setProgress({ label: 'Preparing' });
    const response = await request(`${path}/move`, { method: 'POST', query: { node: volume.NodeID, to } });
    for await (const { copying, moved, failed } of jsonLines(response)) {
      if (failed) throw new Error(failed);
      if (moved) return toast(`Moved ${volume.Name} to ${moved.hostname}`);
      if (!copying) continue;
      const value = copying.bytes / Math.max(copying.total, copying.bytes, 1);
      setProgress({ label: `Copying ${copying.volume}`, value, detail: bytes(copying.bytes) });
    }
    throw new Error('the connection was lost: close this dialog to see where the volume is');
  };
  /** @type {(plan: MovePlan) => View} */
  const describe = ({ names, warnings = [] }) => {
    const moving = storage.Volumes.filter((other) => other.NodeID === volume.NodeID && names.includes(other.Name));
    const users = [...new Set(moving.flatMap(usersOf))].join(', ');
    return html`<p>
      This moves ${names.join(', ')}. ${users && `It stops ${users} until the data has arrived. `}
      If the move fails, everything stays on ${volume.Hostname}.
    </p>
    ${warnings.map((warning) => html`<${Notice} tone="warning">${sentence(warning)}<//>`)}`;
  };
  return html`<${FormDialog} title="Move ${displayName(volume)}" submit="Move" disabled=${!plan.data}
    onSubmit=${() => move().finally(() => setProgress(null)).finally(reload)} onClose=${onClose}>
    <${SelectField} label="Destination" value=${to} onChange=${setTo} options=${options} />
    ${progress ? html`<${Progress} ...${progress} />` : html`<${Resource} of=${plan}>${describe}<//>`}
  <//>`;
}

/**
 * Converts a plain volume, or grows a replicated one.
 * @type {(props: VolumeDialogProps) => View}
 */
export function ReplicateDialog({ volume, onClose }) {
  const current = replicationOf(volume)?.RequestedSize;
  const [size, setSize] = useState(String(Math.max(1, Math.ceil((2 * (current ?? volume.Size ?? 0)) / GIBIBYTE))));
  const [verb, users] = [current ? 'Grow' : 'Replicate', usersOf(volume).join(', ')];
  const submit = async () => {
    const query = { size: `${Math.ceil(Number(size) * 1024)}m` };
    await post(url`/bramble/volumes/${volume.ID}/replicate`, undefined, { query });
    toast(`${current ? 'Growing' : 'Converting'} ${volume.Name}`, 'busy');
  };
  return html`<${FormDialog} title="${verb} ${displayName(volume)}" submit=${verb} onSubmit=${submit}
    onClose=${onClose}>
    <p>${current
      ? `The volume grows from ${Number((current / GIBIBYTE).toFixed(2))} GiB while it is in use.`
      : 'A second node keeps a live copy and takes over if this one fails. Deletions are copied too, so keep backups.'}
    </p>
    <${TextField} label="Capacity in GiB" type="number" min="0" step="any" required value=${size} onInput=${setSize}
      hint="Both nodes reserve this much space. It can grow later, but not shrink." />
    ${!current && users && html`<${Notice} tone="warning">This stops ${users} while the files are converted.<//>`}
  <//>`;
}

/** @type {(props: VolumeDialogProps) => View} */
export function PromoteDialog({ volume, onClose }) {
  const copies = (volume.Replication?.Copies ?? []).filter((copy) => copy.IsReachable);
  const [to, setTo] = useState(copies.length === 1 ? copies[0].NodeID : '');
  const options = copies.map(({ NodeID, Hostname }) => ({ value: NodeID, label: Hostname }));
  const promote = async () => {
    await post(url`/bramble/volumes/${volume.ID}/promote`, undefined, { query: { to, 'accept-loss': true } });
    toast(`Promoting a copy of ${volume.Name}`, 'busy');
  };
  return html`<${FormDialog} title="Promote a copy of ${displayName(volume)}" submit="Promote and accept the loss"
    danger disabled=${!to} onSubmit=${promote} onClose=${onClose}>
    <${SelectField} label="Copy" value=${to} onChange=${setTo}
      options=${[{ value: '', label: 'Choose a node', disabled: true }, ...options]} />
    <${Notice} tone="warning" title="Every write that this copy has missed will be lost">
      The other copy is overwritten when its node returns. Bring that node back instead if you can.
    <//>
  <//>`;
}
