// Selects a backup to browse, and restores a file or directory from it.

import { get, jsonLines, request } from '../../lib/api.js';
import { count, dateTime, errorText, sentence } from '../../lib/format.js';
import { navigate } from '../../lib/router.js';
import {
  Button, Dialog, Empty, FormDialog, html, Icon, Notice, Resource, SelectField, toast, useResource, useState,
} from '../../ui.js';
import { backupLocation, backupsOf, findVolume, isDumpBackup, volumeKey } from '../storage/model.js';
import { undoAdvice } from '../trash/undo.js';
import { isConflict, linkTo, nameOf, parentOf, send, sourceOf } from './place.js';

/** @import {View} from '../../lib/types.js' */
/** @import {Entry, Place, Source} from './place.js' */
/** @typedef {{source: Source, location: string}} Choice */

/** @type {(place: Place, signal: AbortSignal) => Promise<Choice[]>} */
async function storedBackups(place, signal) {
  const storage = await get('/bramble/storage', { signal });
  const volume = findVolume(storage.Volumes, volumeKey(place.volume));
  const backups = volume ? backupsOf(volume, storage).filter((it) => !isDumpBackup(it)) : [];
  if (backups.length === 0 && storage.Warnings.length > 0) throw new Error(storage.Warnings.map(sentence).join(' '));
  return backups.map((it) => ({ source: sourceOf(it), location: backupLocation(it) }));
}

/** @type {(signal: AbortSignal) => Promise<Choice[]>} */
async function offsiteBackups(signal) {
  const choices = [];
  for await (const event of jsonLines(await request('/bramble/offsite/list', { method: 'POST', body: {}, signal }))) {
    if (event.Error) throw new Error(event.Error);
    if (event.Done) return choices.sort((one, other) => Date.parse(other.source.time) - Date.parse(one.source.time));
    const { ID, CreatedAt, Damaged } = event.Backup ?? {};
    if (ID && !Damaged) choices.push({ source: { offsite: ID, time: CreatedAt }, location: 'Off-site' });
  }
  throw new Error('the connection was lost');
}

/** @type {(props: {place: Place, onClose: () => void}) => View} */
export function BackupPicker({ place, onClose }) {
  const [isOffsite, setOffsite] = useState(Boolean(place.source?.offsite));
  const hasOffsite = useResource((signal) => get('/bramble/offsite', { signal })).data?.Settings;
  const all = useResource((signal) => (isOffsite ? offsiteBackups(signal) : storedBackups(place, signal)), [isOffsite]);
  const toggle = hasOffsite
    && html`<${Button} onClick=${() => setOffsite(!isOffsite)}>Show ${isOffsite ? 'local' : 'off-site'} backups<//>`;
  /** @type {(choice: Choice) => View} */
  const row = ({ source, location }) => html`<li><a href=${linkTo({ ...place, source })} onClick=${onClose}>
    <${Icon} name="archive" />
    <span class="grow"><span class="name">${dateTime(source.time)}</span><span class="muted">${location}</span></span>
  </a></li>`;
  return html`<${Dialog} title="Browse a backup" actions=${toggle} onClose=${onClose}>
    <${Resource} of=${all}>${(choices) => (choices.length > 0
      ? html`<ul class="file-list card" aria-label="Backups">${choices.map(row)}</ul>`
      : html`<${Empty} icon="archive" title="No backup of these files was found">
          Set backups up under <a href="#/storage?tab=backups">Storage</a>. Database dumps have no files to browse.
        <//>`)}<//>
  <//>`;
}

/** Replaces nothing without asking. @type {(props: {place: Place, entry: Entry, onClose: () => void}) => View} */
export function RestoreDialog({ place, entry, onClose }) {
  const [hasConflict, setConflict] = useState(false);
  const [choice, setChoice] = useState('both');
  const to = place.path === '/' ? '/restored' : `${place.path}.restored`;
  const isDirectory = entry.Kind === 'directory';
  const options = [
    { value: 'both', label: 'Keep both' },
    { value: 'replace', label: 'Replace with the backup' },
    ...(isDirectory ? [{ value: 'keep', label: 'Restore only missing files' }] : []),
  ];
  const hints = {
    both: `The backup is restored as ${to}.`,
    replace: 'The replaced files go to the trash. Replacing an SQLite database restarts the containers that use it.',
  };
  /** @type {() => Promise<boolean>} */
  const restore = async () => {
    const query = hasConflict ? (choice === 'both' ? { to } : { existing: choice }) : {};
    const origin = location.hash;
    try {
      const { Restored, Trash, Warnings } = await (await send('POST', place, '/restore', { query })).json();
      const restored = isDirectory ? count(Restored, 'item') : nameOf(place);
      toast(Restored > 0 ? `Restored ${restored}.${undoAdvice(Trash)}` : 'Nothing was missing.');
      for (const warning of Warnings) toast(errorText(warning), 'warning');
    } catch (error) {
      if (hasConflict || !isConflict(error)) throw error;
      setConflict(true);
      return false;
    }
    if (location.hash === origin) navigate(linkTo({ ...parentOf(place), source: undefined }));
    return true;
  };
  return html`<${FormDialog} title="Restore ${nameOf(place)}?" submit="Restore" danger=${choice === 'replace'}
    onSubmit=${restore} onClose=${onClose}>
    <p>This copies <code>${place.path}</code> from the backup into ${place.volume.Name}. Other files are kept.</p>
    ${hasConflict && html`
      <${Notice} tone="warning" title="${isDirectory ? 'Some files have' : 'This file has'} changed since the backup">
        Nothing has been restored yet.
      <//>
      <${SelectField} label="What to do" value=${choice} options=${options} hint=${hints[choice]}
        onChange=${setChoice} />`}
  <//>`;
}
