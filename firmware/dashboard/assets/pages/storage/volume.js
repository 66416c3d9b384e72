// The page of one volume.

import { bytes, count, dateTime, errorText, sentence } from '../../lib/format.js';
import { Badge, Button, Card, Facts, html, Menu, Notice, PageHeader, Table } from '../../ui.js';
import { volumeActions } from './actions.js';
import { BackupTable } from './backups.js';
import { BackupAge, ReplicationState, Size, Users } from './cells.js';
import { backupsOf, displayName, isBind, replicationOf, statusOf, usersOf } from './model.js';
import { describeSchedule } from './schedule.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('./model.js').Volume} Volume
 */

export const PARENTS = [{ label: 'Storage', href: '#/storage' }];

/** @type {(props: {action: import('./actions.js').Action | false, kind?: string}) => View} */
const ActionButton = ({ action, ...rest }) =>
  action && html`<${Button} changes ...${rest} icon=${action.icon} onClick=${action.onSelect}>${action.label}<//>`;

/** @type {(props: {volume: Volume}) => View} */
function Notices({ volume }) {
  const { NeedsRestore, Status, BackupWarning, BackupRisk, Replication, Hostname } = volume;
  const verb = BackupRisk?.includes('cannot be checked') ? 'may' : 'do';
  return html`
    ${NeedsRestore && html`<${Notice} tone="bad" title="This volume is unavailable">
      Its services wait. Bring back ${Status === 'missing' ? 'its disk' : Hostname}, restore a backup, or discard it.
    <//>`}
    ${Status === 'superseded' && html`<${Notice} title="Services no longer use this copy">
      It was replaced or discarded, and may have changes that no other copy has. Its files stay until you remove them.
    <//>`}
    ${BackupWarning && html`<${Notice} tone="bad" title="Backups are failing">${errorText(BackupWarning)}<//>`}
    ${BackupRisk && html`<${Notice} tone="warning" title=${`The backups ${verb} not protect this volume`}>
      ${errorText(BackupRisk)}
    <//>`}
    ${Replication?.Error && html`<${Notice} tone="warning" title="The last conversion or growth failed">
      ${sentence(Replication.Error)}
    <//>`}`;
}

/** @type {(copy: import('./model.js').Copy) => import('./model.js').Status} */
function copyStatus({ IsReachable, IsInSync, Error: error }) {
  if (!IsReachable) return statusOf('unreachable');
  if (error) return { tone: 'bad', label: 'Failed' };
  return IsInSync ? statusOf('healthy') : { tone: 'warning', label: 'Behind' };
}

const COPY_COLUMNS = [
  { title: 'Node', cell: (copy) => copy.Hostname },
  { title: 'Role', cell: (copy) => (copy.IsPrimary ? 'Primary' : 'Secondary') },
  { title: 'State', cell: (copy) => html`<span><${Badge} ...${copyStatus(copy)} /> ${copy.Error}</span>` },
];

/** @type {(props: {volume: Volume, controls: import('./actions.js').Controls}) => View} */
export function VolumePage({ volume, controls }) {
  const { files, backUp, schedule, restore, ...others } = volumeActions(volume, controls);
  const [replication, rule] = [replicationOf(volume), volume.Schedule];
  const items = Object.values(others).filter(Boolean);
  return html`
    <${PageHeader} title=${displayName(volume)} parents=${PARENTS} status=${statusOf(volume.Status)}
      subtitle="${isBind(volume) ? 'Directory' : 'Volume'} on ${volume.Hostname}">
      <${ActionButton} action=${backUp || others.download} kind="primary" />
      <${ActionButton} action=${files} />
      <${ActionButton} action=${restore} />
      ${items.length > 0 && html`<${Menu} label="Actions for ${volume.Name}" items=${items} />`}
    <//>
    <${Notices} volume=${volume} />
    <div class="split">
      <${Card} title="Details"><${Facts} items=${[
        ['Size', html`<${Size} volume=${volume} />`],
        replication && ['Capacity', bytes(replication.RequestedSize)],
        volume.Options.device && ['Device', volume.Options.device],
        ['Used by', html`<${Users} names=${usersOf(volume)} limit=${Infinity} />`],
        ['Replication', html`<${ReplicationState} volume=${volume} />`],
        volume.CreatedAt && ['Created', dateTime(volume.CreatedAt)],
      ]} /><//>
      <${Card} title="Backup schedule" actions=${html`<${ActionButton} action=${schedule} small />`}>
        <${Facts} items=${[
          ['Runs', rule ? describeSchedule(rule.When, rule.TimeZone) : 'Not scheduled'],
          rule?.Reason && ['Why', sentence(rule.Reason)],
          rule && ['Location', rule.Target],
          rule && ['Keeps', rule.Tiers ?? count(rule.Keep, volume.IsDumped ? 'dump' : 'backup')],
          ['Last backup', html`<${BackupAge} volume=${volume} />`],
        ]} />
      <//>
    </div>
    ${replication && html`<${Card} title="Copies" description=${sentence(`it ${replication.Message}`)} flush>
      <${Table} label="Copies" rows=${replication.Copies} rowKey=${(copy) => copy.NodeID} columns=${COPY_COLUMNS} />
    <//>`}
    <${Card} title="Backups" flush>
      <${BackupTable} backups=${backupsOf(volume, controls.storage)} volume=${volume} controls=${controls} />
    <//>`;
}
