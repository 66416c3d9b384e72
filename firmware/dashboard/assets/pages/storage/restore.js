// Restores volumes. The node that receives the data checks it, and switches the services of a lost volume.

import { get, post, request, upload, url } from '../../lib/api.js';
import { bytes, count, dateTime } from '../../lib/format.js';
import { useLeaveGuard } from '../../lib/router.js';
import {
  Button, Checkbox, confirm, FileField, FormDialog, html, Notice, SelectField, TextField, toast, useAction, useState,
} from '../../ui.js';
import { operationStarted } from '../stacks/operations.js';
import { entryOf, undoAdvice } from '../trash/undo.js';
import { UploadProgress } from './cells.js';
import {
  backupKey, backupLocation, backupsOf, displayName, isDumpBackup, nodeOptions, requireUnchanged, usersOf, volumeKey,
} from './model.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('./model.js').Volume} Volume
 * @typedef {import('./model.js').Backup} Backup
 * @typedef {import('./model.js').VolumeDialogProps} VolumeDialogProps
 * @typedef {{backup: Backup} | {file: File, isDump: boolean}} Source
 * @typedef {(share: number) => void} OnProgress
 */

const ORIGINS = [
  { value: 'stored', label: 'A stored backup' },
  { value: 'file', label: 'A file on this device' },
  { value: 'location', label: 'Another location' },
];

/** @type {(source: Source) => boolean} */
const holdsDump = (source) => ('backup' in source ? isDumpBackup(source.backup) : source.isDump);

/** @type {(name: string, source: Source, query: object, onProgress?: OnProgress) => Promise<Response>} */
async function send(name, source, query, onProgress) {
  const path = url`/bramble/volumes/${name}/restore`;
  if ('backup' in source) {
    const { File: backup, Location: location, NodeID: holder } = source.backup;
    return request(path, { method: 'POST', query: { ...query, backup, location, holder } });
  }
  // The node takes any uncompressed input for a plain dump, and only the browser knows the file's name.
  if (source.isDump && /\.(gz|zst)$/i.test(source.file.name) && !(await isCompressed(source.file))) {
    throw new Error(`invalid dump: ${source.file.name} is not a gzip or zstd file; nothing was changed`);
  }
  const options = { method: 'POST', query: { ...query, dump: source.isDump }, onProgress };
  return upload(path, source.file, options);
}

/** @type {(file: File) => Promise<boolean>} */
async function isCompressed(file) {
  const start = [...new Uint8Array(await file.slice(0, 4).arrayBuffer())];
  return /^(1f8b|28b5|..2a4d18)/.test(start.map((byte) => byte.toString(16).padStart(2, '0')).join(''));
}

/**
 * Replaces an unavailable volume, by default on the node that suits its services.
 * @type {(volume: Volume, source: Source, options: {node?: string, onProgress?: OnProgress}) =>
 *   Promise<{isDumpPending: boolean}>}
 */
async function replace(volume, source, { node: chosen, onProgress }) {
  const node = chosen || (await get(url`/bramble/volumes/${volume.ID}/destination`));
  const query = { node, replaces: volume.ID, switch: true, load: true };
  const response = await send(volume.Name, source, query, onProgress);
  if (response.status === 204) {
    throw new Error('that node runs an earlier release and did not switch the services: update it and restore again');
  }
  return { isDumpPending: (await response.json()).IsDumpPending };
}

/** Says why the latest backup may be the wrong one. @type {(props: {volume: Volume}) => View} */
function ChoiceNotices({ volume: { Name, RestoreRefusal: refusal, RestoreWarnings: warnings } }) {
  // The advice after a refusal's colon is for the CLI.
  return html`
    ${refusal && html`<${Notice} tone="warning" title="Choose the backup of ${Name}">${refusal.split(': ')[0]}.<//>`}
    ${warnings?.map((warning) => html`<${Notice} tone="warning">${warning}.<//>`)}`;
}

/** @type {(volumes: Volume[]) => Promise<boolean>} */
export function restoreAll(volumes) {
  const notices = volumes.map((volume) => html`<${ChoiceNotices} volume=${volume} />`);
  const refused = volumes.filter((volume) => volume.RestoreRefusal).map(displayName);
  if (refused.length > 0) {
    const message = html`<p>Restore ${refused.join(', ')} separately, and then the other volumes.</p>${notices}`;
    return confirm({ title: 'Nothing was restored', message, action: 'OK', danger: false }).then(() => false);
  }
  const steps = volumes.flatMap(({ ID, Name, LatestBackup: backup }) => (backup ? [{ ID, Name, backup }] : []));
  const wanted = steps.map(({ ID, backup }) =>
    ({ ID, Backup: backup.File, Location: backup.Location, Holder: backup.NodeID }));
  return confirm({
    title: `Restore ${count(steps.length, 'volume')}?`,
    message: html`<p>Each is restored from its latest backup on a running node. An application restarts once all its
      volumes are ready.</p>${notices}`,
    losses: steps.map(({ Name, backup }) => `Changes to ${Name} since ${dateTime(backup.CreatedAt)}`),
    action: 'Restore all',
    run: () => post('/bramble/restores', { Volumes: wanted, Stop: true }).then(operationStarted),
  });
}

/** @type {(props: {volume: Volume, backups: Backup[], source: ?Source, onChange: Function}) => View} */
function BackupField({ volume, backups, source, onChange }) {
  if (backups.length === 0) return html`<${Notice}>No running node has a backup of ${volume.Name}.<//>`;
  const chosen = source && 'backup' in source ? source.backup : undefined;
  const isForeign = chosen && chosen.File !== volume.LatestBackup?.File && chosen.VolumeID !== volume.ID;
  const options = backups.map((backup) => ({
    value: backupKey(backup),
    label: `${dateTime(backup.CreatedAt)} · ${bytes(backup.Bytes)} · ${backupLocation(backup)}`
      + (backup.Snapshot?.IsDamaged ? ' · damaged' : ''),
  }));
  return html`<${ChoiceNotices} volume=${volume} />
  <${SelectField} label="Backup" value=${chosen ? backupKey(chosen) : ''}
    options=${[{ value: '', label: 'Choose a backup', disabled: true }, ...options]}
    hint=${isForeign ? 'This backup is of an earlier or different volume with the same name.' : undefined}
    onChange=${(key) => onChange({ backup: backups.find((backup) => backupKey(backup) === key) })} />`;
}

/** @type {(props: {volume: Volume, source: ?Source, onChange: Function}) => View} */
function LocationFields({ volume, source, onChange }) {
  const [location, setLocation] = useState('');
  const [storage, setStorage] = useState(/** @type {?import('./model.js').Storage} */ (null));
  const search = useAction(async () => {
    onChange(null);
    setStorage(await get('/bramble/storage', { query: { location: location.trim() } }));
  });
  const found = storage?.Volumes.find((other) => volumeKey(other) === volumeKey(volume));
  return html`
    <${TextField} label="Location" mono value=${location} onInput=${setLocation} error=${search.error}
      hint="For example nas:home, pi-2/backups: or /mnt/backups." />
    <div><${Button} icon="search" busy=${search.isBusy} onClick=${() => search.run()}>Find backups<//></div>
    ${storage?.Warnings.map((warning) => html`<${Notice} tone="warning">${warning}<//>`)}
    ${storage && found && html`
      <${BackupField} volume=${found} backups=${backupsOf(found, storage)} source=${source} onChange=${onChange} />`}`;
}

/** @type {(props: {source: ?{file: File, isDump: boolean}, onChange: Function}) => View} */
function FileFields({ source, onChange }) {
  // A browser numbers repeated downloads: "db.dump (1).gz".
  const isDump = /\.dump( ?\(\d+\))?(\.gz|\.zst)?$/i;
  return html`
    <${FileField} label="Backup file" hint="A tar archive or a database dump, plain or compressed with gzip or zstd."
      onChange=${([file]) => onChange(file ? { file, isDump: isDump.test(file.name) } : null)} />
    ${source && html`<${Checkbox} label="This is a database dump" checked=${source.isDump}
      hint="It is passed to the command in the service's bramble.backup.restore label."
      onChange=${(checked) => onChange({ ...source, isDump: checked })} />`}`;
}

/** @type {(props: {volume: Volume, source: ?Source}) => View} */
function Consequences({ volume, source }) {
  const users = usersOf(volume).join(', ');
  const since = source && 'backup' in source ? dateTime(source.backup.CreatedAt) : 'the backup';
  let effect = `All files of ${volume.Name} on ${volume.Hostname} are replaced. ${users && `This restarts ${users}.`}`;
  if (source && holdsDump(source)) effect = `The dump is loaded into ${users || 'the database'}.`;
  if (!volume.IsAvailable) {
    effect = `A new volume takes the place of the one on ${volume.Hostname}${users && ` for ${users}`}. `
      + 'If the old one returns, it is kept but no longer used.';
  }
  const fate = volume.IsAvailable ? 'go to the trash' : 'will be lost';
  return html`<${Notice} tone="warning" title="Changes since ${since} ${fate}">${effect}<//>`;
}

/** @type {(props: VolumeDialogProps & {backup?: Backup}) => View} */
export function RestoreDialog({ volume, storage, backup: named, reload, onClose }) {
  const backup = named ?? (volume.RestoreRefusal ? null : volume.LatestBackup);
  const backups = backupsOf(volume, storage);
  const suggested = backup ? { backup } : null;
  const [origin, setOrigin] = useState(backups.length > 0 ? 'stored' : 'file');
  const [source, setSource] = useState(/** @type {?Source} */ (backups.length > 0 ? suggested : null));
  const [node, setNode] = useState('');
  const [share, setShare] = useState(/** @type {?number} */ (null));
  useLeaveGuard(share !== null && share < 1);
  const restore = async () => {
    if (!source) return undefined;
    // A dump is loaded with the last volume that its service waits for.
    const first = holdsDump(source) && storage.Volumes.find((other) => other.ID !== volume.ID && other.NeedsRestore
      && other.NodeID === volume.NodeID && other.Services.some((name) => volume.Services.includes(name))
      && other.LatestBackup && !isDumpBackup(other.LatestBackup));
    if (first) throw new Error(`restore or discard ${first.Name} first: the service needs it to load this dump`);
    if (volume.IsAvailable) await requireUnchanged(volume);
    setShare(origin === 'file' ? 0 : 1);
    if (volume.IsAvailable) {
      const response = await send(volume.Name, source, { node: volume.NodeID, stop: true }, setShare);
      return toast(`Restored ${volume.Name}.${undoAdvice(entryOf(response))}`);
    }
    const { isDumpPending } = await replace(volume, source, { node, onProgress: setShare });
    if (!isDumpPending) return toast(`Restored ${volume.Name}`);
    return toast('The dump is not loaded yet: restore the other volumes of its service, then a dump last', 'warning');
  };
  const fields = { volume, source, onChange: setSource };
  return html`<${FormDialog} title="Restore ${displayName(volume)}" submit="Restore" danger disabled=${!source}
    onSubmit=${() => restore().finally(() => setShare(null)).finally(reload)} onClose=${onClose}>
    <${SelectField} label="Restore from" value=${origin} options=${ORIGINS} onChange=${(chosen) => {
      setOrigin(chosen);
      setSource(chosen === 'stored' ? suggested : null);
    }} />
    ${origin === 'stored' && html`<${BackupField} ...${fields} backups=${backups} />`}
    ${origin === 'file' && html`<${FileFields} ...${fields} />`}
    ${origin === 'location' && html`<${LocationFields} ...${fields} />`}
    ${!volume.IsAvailable && html`<${SelectField} label="Node" value=${node} onChange=${setNode}
      options=${[{ value: '', label: 'The best one for its services' }, ...nodeOptions()]} />`}
    <${Consequences} volume=${volume} source=${source} />
    <${UploadProgress} share=${share} work="Restoring" />
  <//>`;
}

/** @type {(props: {backup: Backup, onClose: () => void}) => View} */
export function RestoreCopyDialog({ backup, onClose }) {
  const [name, setName] = useState('');
  const [node, setNode] = useState(backup.NodeID);
  const restore = async () => {
    if (name.includes('/')) throw new Error('a volume name cannot contain a slash');
    const volumes = await get('/bramble/volumes', { query: { node, all: true } });
    if (volumes.some((volume) => volume.Name === name)) throw new Error(`that node already has a volume ${name}`);
    await send(name, { backup }, { node });
    toast(`Created volume ${name}`);
  };
  return html`<${FormDialog} title="Restore into a new volume" submit="Restore" onSubmit=${restore} onClose=${onClose}>
    <p>The new volume gets the files of ${dateTime(backup.CreatedAt)}. Existing volumes do not change.</p>
    <${TextField} label="Name" required value=${name} onInput=${setName} />
    <${SelectField} label="Node" value=${node} onChange=${setNode} options=${nodeOptions()} />
  <//>`;
}
