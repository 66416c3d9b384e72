// The actions on a volume, for menus and buttons.

import { del, download, post, url } from '../../lib/api.js';
import { bytes, count, dateTime } from '../../lib/format.js';
import { href, navigate } from '../../lib/router.js';
import { confirm, html, toast, useState } from '../../ui.js';
import {
  backupsStoredIn, displayName, isBind, nodeOptions, replicationOf, requireUnchanged, usersOf, volumeKey,
} from './model.js';
import { MoveDialog, PromoteDialog, ReplicateDialog } from './placement.js';
import { runStreamed } from './progress.js';
import { RestoreDialog } from './restore.js';
import { ScheduleDialog } from './schedule.js';

/**
 * @typedef {import('./model.js').Volume} Volume
 * @typedef {import('./model.js').Storage} Storage
 * @typedef {{label: string, icon: string, danger?: boolean, onSelect: () => unknown}} Action
 * @typedef {object} Controls
 * @property {Storage} storage
 * @property {(dialog: Function, props?: object) => void} open Shows a dialog, and reloads when it closes.
 * @property {() => unknown} reload
 */

/**
 * Keeps the open dialog outside the lists, whose rows come and go while it works.
 * @type {(storage: Storage, reload: () => unknown) => [Controls, import('../../lib/types.js').View]}
 */
export function useControls(storage, reload) {
  const [shown, setShown] = useState(/** @type {?{dialog: Function, props: object}} */ (null));
  const close = () => {
    setShown(null);
    reload();
  };
  return [
    { storage, reload, open: (dialog, props) => setShown({ dialog, props: { storage, ...props } }) },
    shown && html`<${shown.dialog} ...${shown.props} reload=${reload} onClose=${close} />`,
  ];
}

/** @type {(volume: Volume) => Promise<void>} */
export async function backUp({ Name, NodeID }) {
  toast(`Backing up ${Name}`, 'busy');
  const backup = await post(url`/bramble/volumes/${Name}/backups`, undefined, { query: { node: NodeID } });
  const remark = backup.IsSnapshot ? ' of data; only what changed was stored' : '';
  toast(`Backed up ${Name} (${bytes(backup.Bytes)}${remark})`);
}

/** @type {(volume: Volume) => Promise<unknown>} */
function downloadArchive({ Name, NodeID, IsDumped }) {
  const stem = Name.replace(/[^\w.-]+/g, '_').replace(/^_/, '');
  const file = `${stem}-${new Date().toISOString().slice(0, 10)}.${IsDumped ? 'dump' : 'tar'}.gz`;
  const query = { node: NodeID, compression: 'gzip', files: !IsDumped };
  return download(url`/bramble/volumes/${Name}/archive`, file, { query });
}

/** @type {(volume: Volume) => string} */
const backupRemark = ({ LatestBackup }) =>
  LatestBackup ? `Its latest backup is from ${dateTime(LatestBackup.CreatedAt)}.` : 'No backup of it was found.';

/** @type {(volume: Volume, storage: Storage) => Promise<boolean>} */
function remove(volume, storage) {
  const stored = backupsStoredIn(volume, storage).length;
  const hosts = replicationOf(volume)?.Copies.map((copy) => copy.Hostname).join(' and ') ?? volume.Hostname;
  const losses = [`All files of ${volume.Name} on ${hosts}${volume.Size ? ` (${bytes(volume.Size)})` : ''}`];
  if (stored > 0) losses.push(`${count(stored, 'backup')} of other volumes, stored in this one`);
  else if (volume.HoldsBackups) losses.push('The backups that are stored in it');
  const query = { node: volume.NodeID, 'delete-backups': stored > 0 || volume.HoldsBackups };
  if (volume.Services.length > 0) losses.push(`The data of ${volume.Services.join(', ')}, which will start empty`);
  const device = volume.Options.device;
  return confirm({
    title: `Remove ${displayName(volume)}?`,
    message: device ? `The files on ${device} are not deleted.` : backupRemark(volume),
    losses: device ? [`The mount options of ${volume.Name} on ${hosts}`] : losses,
    action: 'Remove volume',
    typeName: displayName(volume),
    run: () => requireUnchanged(volume).then(() => volume.IsAvailable
      ? del(url`/bramble/volumes/${volume.Name}`, { query })
      : del(url`/bramble/volumes/${volume.ID}`)),
  });
}

/** @type {(volume: Volume) => Promise<boolean>} */
function discard(volume) {
  const users = volume.Services.join(', ');
  return confirm({
    title: `Discard ${displayName(volume)}?`,
    message: `${backupRemark(volume)} If the volume returns, it is kept but no longer used.`,
    losses: [`All data in ${volume.Name} on ${volume.Hostname}${users && `: ${users} will start without it`}`],
    action: 'Discard volume',
    typeName: displayName(volume),
    run: () => requireUnchanged(volume).then(() => post(url`/bramble/volumes/${volume.ID}/discard`)),
  });
}

/** @type {(volume: Volume) => Promise<boolean>} */
function restoreOffsite(volume) {
  return confirm({
    title: `Restore ${displayName(volume)} from off-site?`,
    message: 'Its services start on the restored data. If the original returns, it is kept but no longer used.',
    losses: [`Changes since ${dateTime(volume.SurvivingBackup?.CreatedAt ?? '')}`],
    action: 'Restore',
    run: () => requireUnchanged(volume).then(() =>
      runStreamed('/bramble/offsite/restore', { body: { Volumes: [volume.Name] } }, (it) => it && toast(it, 'busy'))),
  });
}

/** @type {(volume: Volume, storage: Storage) => Volume[]} */
const namesakes = (volume, storage) =>
  storage.Volumes.filter((other) => other !== volume && other.Name === volume.Name);

/** @type {(id: string, title: string) => Promise<boolean>} */
export function switchToCopies(id, title) {
  return confirm({
    title,
    message: 'The application restarts on all of its copies on that node. No files are merged or deleted: '
      + 'the current data stays listed under Storage, where you can switch back.',
    action: 'Use these copies',
    run: () => post(url`/bramble/volumes/${id}/use-all`),
  });
}

/** @type {(id: string, title: string) => Promise<boolean>} */
export function dismissCopies(id, title) {
  return confirm({
    title,
    message: 'The returned copies stay listed under Storage, where you can browse them or switch to them.',
    action: 'Keep the current data',
    danger: false,
    run: () => post(url`/bramble/volumes/${id}/dismiss`),
  });
}

/**
 * Whether a service needs another superseded copy on the same node to run on this one.
 * @type {(volume: Volume, storage: Storage) => boolean}
 */
function hasCompanions(volume, storage) {
  /** @type {(copy: Volume) => string[]} */
  const services = (copy) =>
    copy.Status === 'superseded' ? namesakes(copy, storage).flatMap(({ Services }) => Services) : [];
  const own = services(volume);
  return storage.Volumes.some((other) =>
    other.ID !== volume.ID && other.NodeID === volume.NodeID && services(other).some((name) => own.includes(name)));
}

/** @type {(volume: Volume, storage: Storage) => Promise<boolean>} */
function switchTo(volume, storage) {
  if (hasCompanions(volume, storage)) return switchToCopies(volume.ID, `Use the data on ${volume.Hostname}?`);
  return confirm({
    title: `Use ${displayName(volume)} on ${volume.Hostname}?`,
    message: 'Its services restart on this copy. No files are merged or deleted.',
    losses: namesakes(volume, storage).map(({ Hostname }) => `Their access to the data on ${Hostname}`),
    action: 'Use this copy',
    run: () => post(url`/bramble/volumes/${volume.ID}/use`),
  });
}

/** @type {(volume: Volume) => Promise<boolean>} */
function stopReplicating(volume) {
  const secondaries = (volume.Replication?.Copies ?? []).filter((copy) => !copy.IsPrimary);
  const users = usersOf(volume).join(', ');
  return confirm({
    title: `Stop replicating ${displayName(volume)}?`,
    message: `The data stays on ${volume.Hostname}. ${users && `This stops ${users} while the files are converted.`}`,
    losses: [...secondaries.map((copy) => `The copy on ${copy.Hostname}`), `Failover when ${volume.Hostname} fails`],
    action: 'Stop replicating',
    run: () => post(url`/bramble/volumes/${volume.ID}/replicate`, undefined, { query: { replicas: 1 } }),
  });
}

/**
 * The actions that apply to a volume now, in the order of its menu.
 * @type {(volume: Volume, controls: Controls) => Record<string, Action | false>}
 */
export function volumeActions(volume, { storage, open, reload }) {
  /** @type {(label: string, icon: string, component: Function) => Action} */
  const dialog = (label, icon, component) => ({ label, icon, onSelect: () => open(component, { volume }) });
  /** @type {(label: string, icon: string, run: (volume: Volume, storage: Storage) => Promise<unknown>) => Action} */
  const task = (label, icon, run) => ({ label, icon, onSelect: () => run(volume, storage).finally(reload) });
  const { IsAvailable, NeedsRestore, Schedule } = volume;
  const [isReady, isUsed, isTracked] = [volume.Status === 'ready', volume.Services.length > 0, volume.ID !== ''];
  const copies = replicationOf(volume)?.Copies;
  const isMovable = isReady && !isBind(volume);
  const canReplicate = isMovable && isTracked && !volume.Options.device;
  const canSwitch = IsAvailable && isTracked && !isUsed && namesakes(volume, storage).length > 0;
  const canPromote = NeedsRestore && (copies ?? []).some((copy) => copy.IsReachable);
  const canRemove = !isBind(volume) && (IsAvailable || (volume.Status === 'superseded' && copies !== undefined));
  return {
    files: IsAvailable
      && { label: 'Files', icon: 'folder', onSelect: () => navigate(href('files', volumeKey(volume))) },
    backUp: isReady && Schedule !== null && task('Back up now', 'archive', backUp),
    schedule: isReady && isUsed && Schedule?.Service !== null
      && dialog(Schedule ? 'Change schedule' : 'Schedule backups', 'calendar-clock', ScheduleDialog),
    download: IsAvailable && task('Download', 'download', downloadArchive),
    restore: (isReady || NeedsRestore) && dialog('Restore', 'archive-restore', RestoreDialog),
    offsite: NeedsRestore && volume.SurvivingBackup?.Kind === 'offsite'
      && task('Restore from off-site', 'archive-restore', restoreOffsite),
    move: isMovable && nodeOptions(volume.NodeID).length > 0 && dialog('Move to node', 'arrow-right-left', MoveDialog),
    replicate: canReplicate && dialog(copies ? 'Grow' : 'Replicate', 'copy', ReplicateDialog),
    stopReplicating: isReady && copies !== undefined && task('Stop replicating', 'copy-minus', stopReplicating),
    promote: canPromote && dialog('Promote a copy', 'arrow-up', PromoteDialog),
    switchTo: canSwitch && task('Use this copy', 'check', switchTo),
    discard: NeedsRestore && { ...task('Discard', 'trash-2', discard), danger: true },
    remove: canRemove && { ...task('Remove', 'trash-2', remove), danger: true },
  };
}
