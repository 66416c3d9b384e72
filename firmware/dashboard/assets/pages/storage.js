// The Storage page: volumes, bind mounts, their backups, and disks and shares.

import { bytes, count, matches, sentence } from '../lib/format.js';
import { href, navigate } from '../lib/router.js';
import {
  Badge, Button, Card, Empty, html, Menu, Notice, PageHeader, Resource, SearchField, Stat, Table, Tabs, useEffect,
  useRef, useState,
} from '../ui.js';
import { StackBackups } from './stacks/backups.js';
import { useControls, volumeActions } from './storage/actions.js';
import { AutomaticBackups } from './storage/automatic.js';
import { BackupTable } from './storage/backups.js';
import { BackupAge, ReplicationState, Size, Users } from './storage/cells.js';
import { ClusterBackup } from './storage/cluster.js';
import { Disks } from './storage/disks.js';
import { LostTable, RestoreAllButton, Restores } from './storage/lost.js';
import {
  backupsStoredIn, displayName, findVolume, replicationOf, statusOf, usersOf, useStorage, volumeKey,
} from './storage/model.js';
import { Offsite } from './storage/offsite.js';
import { PARENTS, VolumePage } from './storage/volume.js';

/**
 * @typedef {import('../lib/types.js').View} View
 * @typedef {import('./storage/model.js').Volume} Volume
 * @typedef {import('./storage/actions.js').Controls} Controls
 */

/** @type {(props: {storage: import('./storage/model.js').Storage}) => View} */
function Summary({ storage: { Volumes, Backups } }) {
  const used = Volumes.filter((volume) => volume.Services.length > 0);
  const size = bytes(Volumes.reduce((sum, volume) => sum + (volume.Size ?? 0), 0));
  const unmeasured = Volumes.filter((volume) => volume.Size === null).length;
  const backedUp = used.filter((volume) => volume.SurvivingBackup && !volume.BackupRisk && !volume.BackupWarning);
  return html`<div class="stats">
    <${Stat} label="Data" icon="hard-drive" value=${size}
      detail="in ${count(Volumes.length, 'volume')}${unmeasured > 0 ? `, ${unmeasured} not measured` : ''}" />
    <${Stat} label="Backed up" icon="calendar-clock" value="${backedUp.length} of ${used.length}"
      detail="volumes in use" />
    <${Stat} label="Replicated" icon="copy" value="${used.filter(replicationOf).length} of ${used.length}"
      detail="volumes in use" />
    <${Stat} label="Stored backups" icon="archive" value=${Backups.length}
      detail="${bytes(Backups.reduce((sum, backup) => sum + backup.Bytes, 0))} in total" />
  </div>`;
}

/** @type {(props: {search: string, controls: Controls}) => View} */
function VolumeTable({ search, controls }) {
  const { storage } = controls;
  /** @type {(volume: Volume) => View} */
  const link = (volume) =>
    html`<a class="strong" href=${href('storage', volumeKey(volume))}>${displayName(volume)}</a>`;
  /** @type {(volume: Volume) => View} */
  const users = (volume) => html`<${Users} names=${usersOf(volume)}
    none=${backupsStoredIn(volume, storage).length > 0 ? 'Holds backups' : 'Unused'} />`;
  /** @type {(volume: Volume) => View} */
  const menu = (volume) => {
    const items = Object.values(volumeActions(volume, controls)).filter(Boolean);
    return items.length > 0
      && html`<${Menu} label="Actions for ${volume.Name} on ${volume.Hostname}" items=${items} />`;
  };
  const columns = [
    { title: 'Name', cell: link, sort: (volume) => volume.Name },
    { title: 'State', cell: (volume) => html`<${Badge} ...${statusOf(volume.Status)} />` },
    { title: 'Node', cell: (volume) => volume.Hostname, sort: (volume) => volume.Hostname },
    { title: 'Used by', cell: users },
    { title: 'Replication', wide: true, cell: (volume) => html`<${ReplicationState} volume=${volume} />` },
    {
      title: 'Last backup',
      cell: (volume) => html`<${BackupAge} volume=${volume} />`,
      sort: (volume) => volume.SurvivingBackup?.CreatedAt ?? '',
    },
    {
      title: 'Size',
      align: 'end',
      cell: (volume) => html`<${Size} volume=${volume} />`,
      sort: (volume) => volume.Size ?? -1,
    },
    { title: 'Actions', actions: true, cell: menu },
  ];
  const rows = storage.Volumes.filter((volume) => matches(search, volume.Name, volume.Hostname, ...usersOf(volume)));
  const empty = html`<${Empty} icon="hard-drive" title=${search ? 'No matching volumes' : 'No volumes yet'}>
    Volumes and directories appear here when an application stores data.
  <//>`;
  return html`<${Table} label="Volumes" rows=${rows} rowKey=${volumeKey} columns=${columns} empty=${empty} />`;
}

/** @type {(props: {tab: string, controls: Controls}) => View} */
function Lists({ tab, controls }) {
  const { Volumes, Backups, Warnings } = controls.storage;
  const [search, setSearch] = useState('');
  const lost = Volumes.filter((volume) => volume.NeedsRestore);
  const backups = Backups.filter((backup) => matches(search, backup.File, backup.Hostname)).reverse();
  const field = html`<${SearchField} label="Search ${tab}" value=${search} onInput=${setSearch} />`;
  return html`
    <${Restores} onEnd=${controls.reload} />
    ${lost.length > 0 && html`<${Card} title="Waiting for data" flush
      description="Bring the node back, restore a backup, or discard a volume to start without its data."
      actions=${html`<${RestoreAllButton} volumes=${lost} controls=${controls} />`}>
      <${LostTable} volumes=${lost} controls=${controls} />
    <//>`}
    ${Warnings.length > 0 && html`<${Notice} tone="warning" title="Some backups may be missing from this page">
      ${Warnings.map(sentence).join(' ')}
    <//>`}
    ${Volumes.length > 0 && html`<${Summary} storage=${controls.storage} />`}
    <${Tabs} label="Storage" current=${tab} tabs=${[
      { id: 'volumes', label: 'Volumes', href: '#/storage' },
      { id: 'backups', label: 'Backups', href: '#/storage?tab=backups' },
      { id: 'disks', label: 'Disks and shares', href: '#/storage?tab=disks' },
    ]} />
    ${tab === 'disks' && html`<${Disks} />`}
    ${tab === 'backups' && html`
      <div class="split"><${AutomaticBackups} /><${Offsite} /></div>
      <${ClusterBackup} controls=${controls} />
      <${StackBackups} />
      <${Card} title="Volume backups" flush actions=${field}>
        <${BackupTable} backups=${backups} controls=${controls} />
      <//>`}
    ${tab === 'volumes' && html`
      <${Card} title="Volumes and directories" flush actions=${field}>
        <${VolumeTable} search=${search} controls=${controls} />
      <//>`}`;
}

/** @type {(props: import('../lib/router.js').PageProps) => View} */
export default function StoragePage({ path: [key], query }) {
  const resource = useStorage();
  const [controls, dialog] = useControls(resource.data ?? { Volumes: [], Backups: [], Warnings: [] }, resource.reload);
  const volume = findVolume(controls.storage.Volumes, key);
  useEffect(() => {
    if (!volume || !query.has('restore')) return;
    navigate(href('storage', key), { replace: true });
    const { restore, offsite } = volumeActions(volume, controls);
    const newest = offsite || restore;
    if (newest) newest.onSelect();
  }, [Boolean(volume), query.has('restore')]);
  const wasShown = useRef(false);
  useEffect(() => {
    wasShown.current ||= volume !== undefined;
    if (wasShown.current && !volume && !dialog) navigate('#/storage', { replace: true });
  });
  const tab = ['backups', 'disks'].find((id) => id === query.get('tab')) ?? 'volumes';
  const content = () => key
    ? html`<${Card}><${Empty} icon="hard-drive" title="Volume not found">It was removed or replaced.<//><//>`
    : html`<${Lists} tab=${tab} controls=${controls} />`;
  return html`
    ${volume ? html`
      <${Resource} of=${resource}>${() => html`<${VolumePage} volume=${volume} controls=${controls} />`}<//>` : html`
      ${key
        ? html`<${PageHeader} title="Volume" parents=${PARENTS} />`
        : html`<${PageHeader} title="Storage" subtitle="Where your data is, and how it is protected">
            <${Button} icon="trash-2" href="#/trash">Trash<//>
          <//>`}
      <${Resource} of=${resource}>${content}<//>`}
    ${dialog}`;
}
