// Small views that the Storage, Images and Secrets pages share.

import { bytes, percent } from '../../lib/format.js';
import { service } from '../../lib/live.js';
import { href } from '../../lib/router.js';
import { Ago, Badge, html, Progress } from '../../ui.js';
import { replicationOf, statusOf } from './model.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('./model.js').Volume} Volume
 */

const USERS_SHOWN = 3;

/** @type {(props: {names: string[], none?: string, limit?: number}) => View} */
export function Users({ names, none = 'Unused', limit = USERS_SHOWN }) {
  if (names.length === 0) return html`<span class="muted">${none}</span>`;
  const links = names.map((name, index) => [
    index > 0 && index !== limit && ', ',
    service(name) ? html`<a href=${href('services', name)}>${name}</a>` : name,
  ]);
  const rest = links.slice(limit);
  return html`<div>
    ${links.slice(0, limit)}
    ${rest.length > 0 && html`<details><summary class="muted small">${rest.length} more</summary>${rest}</details>`}
  </div>`;
}

/** @type {(props: {volume: Volume}) => View} */
export function Size({ volume }) {
  if (volume.Size === null) return html`<span class="muted">Unknown</span>`;
  return html`<span class="nowrap">${bytes(volume.Size)}</span>`;
}

/** @type {(props: {volume: Volume}) => View} */
export function ReplicationState({ volume }) {
  const replication = replicationOf(volume);
  if (!replication && volume.Replication?.Error) return html`<${Badge} tone="warning" label="Conversion failed" />`;
  if (!replication) return html`<span class="muted nowrap">One copy</span>`;
  const { tone, label } = statusOf(replication.State);
  const progress = replication.SyncPercent === undefined ? '' : ` ${replication.SyncPercent}%`;
  return html`<${Badge} tone=${tone} label=${label + progress} />`;
}

/** @type {(props: {volume: Volume}) => View} */
export function BackupAge({ volume }) {
  const { SurvivingBackup: backup, BackupRisk, BackupWarning, Schedule, IsAvailable } = volume;
  if (!backup && !BackupWarning && BackupRisk?.includes('cannot be checked')) {
    return html`<${Badge} tone="warning" label="Unknown" />`;
  }
  const none = Schedule && IsAvailable && !BackupWarning && !BackupRisk ? 'None yet' : 'None';
  return html`<span class="row">
    ${backup ? html`<${Ago} time=${backup.CreatedAt} />` : html`<span class="muted">${none}</span>`}
    ${backup?.Kind === 'offsite' && html`<span class="muted">off-site</span>`}
    ${BackupRisk && html`<${Badge} tone="warning" label="At risk" />`}
    ${BackupWarning && html`<${Badge} tone="bad" label="Failing" />`}
  </span>`;
}

/**
 * An upload, followed by work of unknown length. `share` is null while nothing runs.
 * @type {(props: {share: ?number, work: string}) => View}
 */
export function UploadProgress({ share, work }) {
  if (share === null) return null;
  if (share >= 1) return html`<${Progress} label=${work} />`;
  return html`<${Progress} label="Uploading" value=${share} detail=${percent(share)} />`;
}
