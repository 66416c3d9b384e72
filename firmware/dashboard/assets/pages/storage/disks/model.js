// The disks and shares of `/bramble/disks`, and how they are described.

import { get } from '../../../lib/api.js';
import { bytes } from '../../../lib/format.js';
import { nodes } from '../../../lib/live.js';
import { useEffect, useRef, useResource } from '../../../ui.js';

/** @import {MountState} from '../../../lib/api-types.js' */
/** @import {Status} from '../../../lib/types.js' */
/**
 * @typedef {import('../../../lib/api-types.js').DiskStatus} Disk A share has no `Node`.
 * @typedef {import('../../../lib/api-types.js').Device} Device
 * @typedef {import('../../../lib/api-types.js').DataLocation} DataLocation
 * @typedef {import('../../../lib/api-types.js').NodeDisks} NodeDisks
 * @typedef {import('../../../lib/api-types.js').DiskList} DiskList
 * @typedef {{list: DiskList, reload: () => Promise<void>, onClose: () => void}} DiskDialogProps
 */

// Each request reads every disk's superblock, so an idle page polls rarely.
const IDLE_INTERVAL = 60_000;
const BUSY_INTERVAL = 3000;

/** @type {Record<MountState, Status>} */
const STATES = {
  mounted: { tone: 'good', label: 'Mounted' },
  mounting: { tone: 'busy', label: 'Mounting' },
  checking: { tone: 'busy', label: 'Checking' },
  missing: { tone: 'bad', label: 'Missing' },
  failed: { tone: 'bad', label: 'Failed' },
  unreachable: { tone: 'bad', label: 'Node down' },
};

/** @type {(disk: Disk) => Status} */
export const diskStatus = ({ State }) => STATES[State] ?? { tone: 'neutral', label: 'Unknown' };

/** Only such a disk can be checked, or hold a node's data. @type {(disk: Disk) => boolean} */
export const isWritableExt4 = ({ FileSystem, ReadOnly }) => FileSystem === 'ext4' && !ReadOnly;

/** @type {(disk: Disk, list: DiskList) => boolean} */
export const holdsData = (disk, { Nodes }) =>
  Nodes.some(({ Node, Data }) => Node === disk.Node && Data?.Uuid === disk.Source);

/** @type {(device: Device) => string} */
export const describeDevice = ({ Size, Model, Parent, FileSystem, Label }) =>
  [bytes(Size), !Parent && Model, FileSystem, Label && `“${Label}”`].filter(Boolean).join(', ');

/** @type {(signal: AbortSignal) => Promise<DiskList>} */
export const loadDisks = (signal) => get('/bramble/disks', { signal });

/** Also loads again when a node leaves or returns. @type {() => import('../../../lib/hooks.js').Resource<DiskList>} */
export function useDisks() {
  const resource = useResource(loadDisks, [], { interval: IDLE_INTERVAL });
  const version = nodes().map(({ state }) => state).join();
  const loadedVersion = useRef(version);
  useEffect(() => {
    const isOutdated = loadedVersion.current !== version;
    loadedVersion.current = version;
    const { Disks = [], Nodes = [] } = resource.data ?? {};
    const isChanging = Disks.some((it) => diskStatus(it).tone === 'busy') || Nodes.some((it) => it.Data?.IsMoving);
    if (!isOutdated && !isChanging) return undefined;
    const timer = setTimeout(resource.reload, isOutdated ? 0 : BUSY_INTERVAL);
    return () => clearTimeout(timer);
  }, [version, resource.data, resource.error]);
  return resource;
}
