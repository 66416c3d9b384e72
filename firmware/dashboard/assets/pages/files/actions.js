// Creates, renames, deletes and downloads files and directories, and sets their owner.

import { download } from '../../lib/api.js';
import { bytes, dateTime } from '../../lib/format.js';
import { navigate } from '../../lib/router.js';
import { Checkbox, FormDialog, html, TextField, toast, useState } from '../../ui.js';
import { entryOf, undoAdvice } from '../trash/undo.js';
import { BackupPicker, RestoreDialog } from './backups.js';
import { childOf, endpoint, linkTo, nameOf, parentOf, send } from './place.js';

/** @import {View} from '../../lib/types.js' */
/** @import {Entry, Listing, Place} from './place.js' */
/**
 * @typedef {(dialog: Function, props: object) => void} Open
 * @typedef {{place: Place, listing: Listing, error?: Error, open: Open, reload: () => unknown}} BrowserProps
 * @typedef {object} Target
 * @property {Place} place
 * @property {Entry} entry
 * @property {() => unknown} reload
 * @property {() => unknown} [onGone] Follows a rename or deletion. Without it, neither is offered.
 */

/** @type {(entry: Entry) => string} */
export function describe({ Kind, Size, Target, ModifiedAt }) {
  const kind = { directory: 'Directory', file: bytes(Size), link: `Link to ${Target}` }[Kind] ?? 'Special file';
  return Date.parse(ModifiedAt) > 0 ? `${kind} · ${dateTime(ModifiedAt)}` : kind;
}

/** @type {(place: Place, entry: Entry) => Promise<void>} */
export function downloadEntry(place, { Kind }) {
  const [path, options] = endpoint(place, '/content');
  return download(path, nameOf(place) + (Kind === 'directory' ? '.tar' : ''), options);
}

/** @type {(props: {place: Place, kind: 'file' | 'directory', onClose: () => void}) => View} */
export function CreateDialog({ place, kind, onClose }) {
  const [name, setName] = useState('');
  /** @type {() => Promise<void>} */
  const create = async () => {
    const created = childOf(place, name.trim());
    await (kind === 'file' ? send('PUT', created, '/content', { file: '' }) : send('POST', created, '/directory'));
    navigate(linkTo(created));
  };
  return html`<${FormDialog} title="New ${kind}" submit="Create" disabled=${!name.trim()} onSubmit=${create}
    onClose=${onClose}><${TextField} label="Name" value=${name} onInput=${setName} /><//>`;
}

/** @type {(props: Target & {onClose: () => void}) => View} */
function RenameDialog({ place, onGone, onClose }) {
  const [name, setName] = useState(nameOf(place));
  const [directory, setDirectory] = useState(parentOf(place).path);
  const to = childOf({ ...place, path: directory }, name.trim()).path;
  return html`<${FormDialog} title="Rename ${nameOf(place)}" submit="Rename" onClose=${onClose}
    disabled=${!name.trim() || to === place.path}
    onSubmit=${() => send('POST', place, '/rename', { query: { to } }).then(onGone)}>
    <${TextField} label="Name" value=${name} onInput=${setName} />
    <${TextField} label="Directory" mono value=${directory} onInput=${setDirectory}
      hint="Enter another directory of this volume to move it there." />
  <//>`;
}

/** @type {(props: Target & {onClose: () => void}) => View} */
function OwnerDialog({ place, entry, reload, onClose }) {
  const isDirectory = entry.Kind === 'directory';
  const [owner, setOwner] = useState(`${entry.UID}:${entry.GID}`);
  const [recursive, setRecursive] = useState(isDirectory);
  /** @type {() => Promise<void>} */
  const apply = async () => {
    await send('POST', place, '/owner', { query: { owner: owner.trim(), recursive } });
    toast(`${nameOf(place)} now belongs to ${owner.trim()}.`);
    await reload();
  };
  return html`<${FormDialog} title="Owner of ${nameOf(place)}" submit="Set owner" onSubmit=${apply} onClose=${onClose}>
    <p>If an application reports “permission denied”, make the user that it runs as the owner.</p>
    <${TextField} label="User and group ID" mono required value=${owner} onInput=${setOwner}
      hint="For example 1000:1000. See user, or PUID and PGID, in its Compose file." />
    ${isDirectory
      && html`<${Checkbox} label="Include everything inside" checked=${recursive} onChange=${setRecursive} />`}
  <//>`;
}

/** @type {(props: Target & {onClose: () => void}) => View} */
function DeleteDialog({ place, entry, onGone, onClose }) {
  const recursive = entry.Kind === 'directory';
  const [permanent, setPermanent] = useState(false);
  /** @type {() => Promise<void>} */
  const remove = async () => {
    const trashed = entryOf(await send('DELETE', place, '', { query: { recursive, permanent } }));
    if (trashed) toast(`Moved to the trash.${undoAdvice(trashed)}`);
    await onGone?.();
  };
  const subject = html`<code>${place.path}</code>${recursive && ' and everything in it'}`;
  return html`<${FormDialog} title="Delete ${nameOf(place)}?" submit=${permanent ? 'Delete permanently' : 'Delete'}
    danger onSubmit=${remove} onClose=${onClose}>
    ${permanent
      ? html`<p>This deletes ${subject}. Only a backup can bring it back.</p>`
      : html`<p>This moves ${subject} to the trash, where it stays for a week.</p>`}
    <${Checkbox} label="Delete permanently" checked=${permanent} onChange=${setPermanent}
      hint="Bypass the trash and free the space at once." />
  <//>`;
}

/** @type {(target: Target, open: Open) => (import('../../ui/buttons.js').MenuItem | false | undefined)[]} */
export function menuOf(target, open) {
  const { place, entry, onGone } = target;
  /** @type {(label: string, icon: string, component: Function) => import('../../ui/buttons.js').MenuItem} */
  const dialog = (label, icon, component) => ({ label, icon, onSelect: () => open(component, target) });
  const save = ['file', 'directory'].includes(entry.Kind)
    && { label: 'Download', icon: 'download', onSelect: () => downloadEntry(place, entry) };
  if (place.trash) return [save];
  if (place.source) return [place.volume.IsAvailable && dialog('Restore', 'archive-restore', RestoreDialog), save];
  return [
    save,
    onGone && dialog('Rename or move', 'pencil', RenameDialog),
    dialog('Set owner', 'key-round', OwnerDialog),
    dialog('Earlier versions', 'history', BackupPicker),
    onGone && { ...dialog('Delete', 'trash-2', DeleteDialog), danger: true },
  ];
}
