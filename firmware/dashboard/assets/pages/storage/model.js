// The data of the Storage page, and how its states are named.

import { get } from '../../lib/api.js';
import { node, nodes, problems, services } from '../../lib/live.js';
import { sharedFolderOf } from '../../lib/shared-folders.js';
import { useEffect, useRef, useResource } from '../../ui.js';

/** @import {ReplicationState, VolumeStatus} from '../../lib/api-types.js' */
/**
 * @typedef {{tone: import('../../lib/types.js').Tone, label: string}} Status
 * @typedef {import('../../lib/api-types.js').BackupFile} Backup
 * @typedef {import('../../lib/api-types.js').SnapshotStatus} Snapshot
 * @typedef {import('../../lib/api-types.js').ReplicaStatus} Copy
 * @typedef {import('../../lib/api-types.js').Replication} Replication
 * @typedef {import('../../lib/api-types.js').BackupSchedule} Schedule
 * @typedef {import('../../lib/api-types.js').VolumeReport} Volume
 * @typedef {import('../../lib/api-types.js').Storage} Storage
 * @typedef {{volume: Volume, storage: Storage, reload: () => unknown, onClose: () => void}} VolumeDialogProps
 */

// Each request measures the volumes and reads the backup targets, so an idle page polls rarely.
const IDLE_INTERVAL = 60_000;
const BUSY_INTERVAL = 2000;

/** @type {Partial<Record<VolumeStatus | ReplicationState, Status>>} */
const STATUSES = {
  ready: { tone: 'good', label: 'Ready' },
  creating: { tone: 'busy', label: 'Creating' },
  moving: { tone: 'busy', label: 'Moving' },
  converting: { tone: 'busy', label: 'Converting' },
  mounting: { tone: 'busy', label: 'Mounting' },
  superseded: { tone: 'neutral', label: 'Superseded' },
  unreachable: { tone: 'bad', label: 'Node down' },
  lost: { tone: 'bad', label: 'Node removed' },
  missing: { tone: 'bad', label: 'Missing' },
  unavailable: { tone: 'bad', label: 'Unavailable' },
  healthy: { tone: 'good', label: 'In sync' },
  reverting: { tone: 'busy', label: 'Converting back' },
  syncing: { tone: 'busy', label: 'Syncing' },
  degraded: { tone: 'warning', label: 'Degraded' },
  failing_over: { tone: 'busy', label: 'Failing over' },
};

/** @type {(state: string) => Status} */
export const statusOf = (state) => STATUSES[state] ?? { tone: 'neutral', label: 'Unknown' };

/** @type {(volume: Volume) => Replication | undefined} */
export const replicationOf = (volume) =>
  (volume.Replication?.State === 'plain' ? undefined : (volume.Replication ?? undefined));

/** @type {(volume: Volume) => boolean} */
export const isBind = (volume) => volume.Name.startsWith('/');

/**
 * A volume that the cluster does not track has no ID.
 * @type {(volume: Volume) => string}
 */
export const volumeKey = (volume) => volume.ID || `${volume.NodeID}:${volume.Name}`;

/**
 * Finds a volume by its key, or else by name. Among namesakes, it prefers one that is in use.
 * @type {(volumes: Volume[], key: string) => Volume | undefined}
 */
export function findVolume(volumes, key) {
  const named = volumes.filter(({ Name }) => Name === key);
  return volumes.find(({ ID, NodeID, Name }) => [ID, `${NodeID}:${Name}`].includes(key))
    ?? named.find((it) => it.NeedsRestore) ?? named.find((it) => it.Services.length > 0) ?? named[0];
}

/** @type {(volume: Volume) => string} */
export const displayName = ({ Name }) => sharedFolderOf(Name) ?? (/^[0-9a-f]{64}$/.test(Name) ? Name.slice(0, 12) : Name);

/** @type {(backup: Backup) => string} */
export const backupKey = (backup) => JSON.stringify([backup.NodeID, backup.Location, backup.File]);

/** @type {(backup: Backup) => string} */
export const backupLocation = ({ Hostname, Location }) =>
  Location.startsWith('/') ? `${Location} on ${Hostname}` : `${Hostname}/${Location}`;

/**
 * The backups of all volumes with this one's name, newest first.
 * @type {(volume: Volume, storage: Storage) => Backup[]}
 */
export const backupsOf = (volume, storage) =>
  storage.Backups.filter((backup) => volume.BackupFiles.includes(backup.File)).reverse();

/** @type {(volume: Volume, storage: Storage) => Backup[]} */
export const backupsStoredIn = (volume, storage) =>
  storage.Backups.filter((backup) => backup.NodeID === volume.NodeID && backup.Location.startsWith(`${volume.Name}:`));

/**
 * The services and standalone containers that use a volume.
 * @type {(volume: Volume) => string[]}
 */
export const usersOf = ({ Services, Users }) => [
  ...Services,
  ...Users.filter((user) => !Services.some((name) => user.startsWith(`${name}.`))),
];

/**
 * The nodes that can receive data, as options of a select field.
 * @type {(except?: string) => {value: string, label: string}[]}
 */
export const nodeOptions = (except) =>
  nodes()
    .filter(({ id, state, role }) => state === 'ready' && role !== 'witness' && id !== except)
    .map(({ id, name }) => ({ value: id, label: name }));

/** @type {(backup: {File: string}) => boolean} */
export const isDumpBackup = (backup) => /\.dump\.\w+$/.test(backup.File);

/**
 * Fails if a volume has moved, returned or been replaced while its dialog was open.
 * @type {(volume: Volume) => Promise<void>}
 */
export async function requireUnchanged(volume) {
  const volumes = await get('/bramble/volumes', { query: { all: true } });
  if (!volumes.some((other) => ['ID', 'Name', 'NodeID', 'Status'].every((key) => other[key] === volume[key]))) {
    throw new Error(`the state of ${volume.Name} has changed, so nothing was done: close this dialog and review it`);
  }
}

/** @type {(volume: Volume) => boolean} */
function isChanging(volume) {
  const replication = replicationOf(volume);
  const isStale = volume.Status === (node(volume.NodeID)?.state === 'ready' ? 'unreachable' : 'ready');
  const isGrowing = replication !== undefined && replication.RequestedSize > replication.Size;
  const states = [volume.Status, replication?.State ?? ''];
  return isStale || isGrowing || states.some((state) => statusOf(state).tone === 'busy');
}

/**
 * Loads the storage report, and again whenever the cluster changes in a way that affects it.
 * @returns {import('../../lib/hooks.js').Resource<Storage>}
 */
export function useStorage() {
  const resource = useResource((signal) => get('/bramble/storage', { signal }), [], { interval: IDLE_INTERVAL });
  const version = JSON.stringify([nodes().map(({ state }) => state), services().length, problems().length]);
  const loadedVersion = useRef(version);
  useEffect(() => {
    const isOutdated = loadedVersion.current !== version;
    loadedVersion.current = version;
    if (!isOutdated && !resource.data?.Volumes.some(isChanging)) return undefined;
    const timer = setTimeout(resource.reload, isOutdated ? 0 : BUSY_INTERVAL);
    return () => clearTimeout(timer);
  }, [version, resource.data, resource.error]);
  return resource;
}
