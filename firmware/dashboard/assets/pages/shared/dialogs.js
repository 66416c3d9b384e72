// The dialogs that create a shared folder and turn its backups on.

import { post, put, url } from '../../lib/api.js';
import { errorText } from '../../lib/format.js';
import { placeHint, placeOption, SHARED_ROUTE } from '../../lib/shared-folders.js';
import { FormDialog, html, SelectField, TextField, toast, useState } from '../../ui.js';

/** @import {AddedSharedFolder, SharedFolderList, SharedFolderStatus} from '../../lib/api-types.js' */
/** @import {View} from '../../lib/types.js' */
/** @typedef {{onDone: () => unknown, onClose: () => void}} Callbacks */

/** @type {(props: {list: SharedFolderList, value: string, onChange: (place: string) => void}) => View} */
export const PlaceField = ({ list, value, onChange }) => html`<${SelectField} label="Store on"
  value=${value} onChange=${onChange} options=${list.Places.map(placeOption)}
  hint=${placeHint(list.Places.find(({ Name }) => Name === value))} />`;

/** @type {(name: string, place: string) => Promise<void>} */
export async function addSharedFolder(name, place) {
  /** @type {AddedSharedFolder} */
  const { Warnings } = await post(SHARED_ROUTE, { Name: name, Place: place });
  for (const warning of Warnings) toast(errorText(warning), 'warning');
}

/** With a `name`, it chooses the place of a standard one. @type {(props: Callbacks & {list: SharedFolderList, name?: string}) => View} */
export function AddDialog({ list, name, onDone, onClose }) {
  const [typed, setTyped] = useState('');
  const [place, setPlace] = useState(list.Places[0]?.Name ?? '');
  /** @type {() => Promise<unknown>} */
  const submit = () => addSharedFolder(name ?? typed.trim(), place).then(onDone);
  return html`<${FormDialog} title=${name ? `Where should ${name} be stored?` : 'New shared folder'}
    submit="Create" onSubmit=${submit} onClose=${onClose}>
    ${!name && html`<${TextField} label="Name" required placeholder="Music" value=${typed} onInput=${setTyped}
      hint="Letters from A to Z, digits, - and _." />`}
    <${PlaceField} list=${list} value=${place} onChange=${setPlace} />
  <//>`;
}

/** @type {(props: Callbacks & {shared: SharedFolderStatus}) => View} */
export function BackupDialog({ shared, onDone, onClose }) {
  const [target, setTarget] = useState('');
  const body = { IsEnabled: true, Target: target.trim() || undefined };
  /** @type {() => Promise<unknown>} */
  const submit = () => put(SHARED_ROUTE + url`/${shared.Name}/backup`, body).then(onDone);
  return html`<${FormDialog} title="Back up ${shared.Name}" submit="Turn backups on" onSubmit=${submit}
    onClose=${onClose}>
    <p>The first backup copies all of its files, so the target needs that much free space. Later ones store only what
      has changed.</p>
    <${TextField} label="Target" placeholder="Another node" value=${target} onInput=${setTarget}
      hint="Or enter a directory on a disk or share, such as /mnt/usb/backups." />
  <//>`;
}
