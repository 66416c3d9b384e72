// The list of stored backups.

import { download, url } from '../../lib/api.js';
import { bytes, dateTime } from '../../lib/format.js';
import { Ago, Button, Empty, html, Menu, Table, Tag, useState } from '../../ui.js';
import { linkTo, sourceOf } from '../files/place.js';
import { volumeActions } from './actions.js';
import { backupKey, backupLocation, isDumpBackup } from './model.js';
import { RestoreCopyDialog, RestoreDialog } from './restore.js';
import { backupState } from './verification.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('./model.js').Backup} Backup
 * @typedef {import('./model.js').Volume} Volume
 * @typedef {import('./actions.js').Controls} Controls
 */

const PAGE_ROWS = 50;

/** @type {(props: {backup: Backup, volume?: Volume, controls: Controls}) => View} */
function BackupMenu({ backup, volume, controls }) {
  const query = { node: backup.NodeID, location: backup.Location };
  const save = () => download(url`/bramble/backups/files/${backup.File}`, backup.File, { query });
  const restore = volume && volumeActions(volume, controls).restore;
  const copy = () => controls.open(RestoreCopyDialog, { backup });
  return html`<${Menu} label="Actions for ${backup.File}" items=${[
    volume && !isDumpBackup(backup)
      && { label: 'Browse files', icon: 'folder', href: linkTo({ volume, path: '/', source: sourceOf(backup) }) },
    restore && { ...restore, onSelect: () => controls.open(RestoreDialog, { volume, backup }) },
    !isDumpBackup(backup) && { label: 'Restore into a new volume', icon: 'copy', onSelect: copy },
    { label: 'Download', icon: 'download', onSelect: save },
  ]} />`;
}

/**
 * `volume` is the one to restore into; by default, each backup's own.
 * @type {(props: {backups: Backup[], volume?: Volume, controls: Controls}) => View}
 */
export function BackupTable({ backups, volume, controls }) {
  const [limit, setLimit] = useState(PAGE_ROWS);
  /** @type {(backup: Backup) => Volume | undefined} */
  const ownerOf = (backup) => controls.storage.Volumes.find(({ ID }) => ID && ID === backup.VolumeID);
  /** @type {(backup: Backup) => View} */
  const source = (backup) => html`<span class="row">
    <span class="strong">${ownerOf(backup)?.Name ?? backup.File.replace(/-\d{8}T\d+Z.*$/, '')}</span>
    ${isDumpBackup(backup) && html`<${Tag}>Dump<//>`}
    ${volume?.ID && volume.ID !== backup.VolumeID && html`<${Tag}>Another copy<//>`}
  </span>`;
  /** @type {(backup: Backup) => View} */
  const menu = (backup) =>
    html`<${BackupMenu} backup=${backup} volume=${volume ?? ownerOf(backup)} controls=${controls} />`;
  const columns = [
    { title: 'Volume', cell: source },
    { title: 'Created', cell: (backup) => dateTime(backup.CreatedAt) },
    { title: 'Age', wide: true, cell: (backup) => html`<${Ago} time=${backup.CreatedAt} />` },
    { title: 'Location', cell: backupLocation },
    { title: 'Size', align: 'end', cell: (backup) => bytes(backup.Bytes) },
    { title: 'Status', cell: ({ Snapshot }) => backupState(Snapshot ? [Snapshot] : []) },
    { title: 'Actions', actions: true, cell: menu },
  ];
  const empty = html`<${Empty} icon="archive" title="No backups found">Scheduled backups appear here.<//>`;
  return html`
    <${Table} label="Stored backups" rows=${backups.slice(0, limit)} rowKey=${backupKey} columns=${columns}
      empty=${empty} />
    ${backups.length > limit && html`<div class="card-body">
      <${Button} onClick=${() => setLimit(limit + PAGE_ROWS)}>Show older backups<//>
    </div>`}`;
}
