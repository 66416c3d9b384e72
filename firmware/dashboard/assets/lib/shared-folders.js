// The shared folders, and the places that can store one.

import { get } from './api.js';
import { bytes } from './format.js';

/** @import {SharedFolderList, StoragePlace} from './api-types.js' */

export const SHARED_ROUTE = '/bramble/shared-folders';

const listFormat = new Intl.ListFormat('en');
const KINDS = { disk: 'Disk', share: 'Network share', node: 'Own storage of node' };

/** @type {(signal: AbortSignal) => Promise<SharedFolderList>} */
export const loadSharedFolders = (signal) => get(SHARED_ROUTE, { signal });

/** @type {(names: string[]) => string} */
export const listOf = (names) => listFormat.format(names);

/** @type {(place: StoragePlace) => {value: string, label: string}} */
export const placeOption = ({ Name, Kind, Free }) =>
  ({ value: Name, label: `${KINDS[Kind]} ${Name}${Free === null ? '' : ` (${bytes(Free)} free)`}` });

/** @type {(place?: StoragePlace) => string} */
export function placeHint(place) {
  if (place?.Kind === 'share') return 'Applications can run on any node. Back these files up on the share’s server.';
  const advice = place?.Kind === 'node' ? ' For a large library, add a disk on the Storage page first.' : '';
  return `Applications that use these files run on the same node, and stop while it is down.${advice}`;
}

/** The name of the shared folder that a volume is. @type {(volumeName: string) => string | undefined} */
export const sharedFolderOf = (volumeName) => /\/bramble-shared\/([^/]+)$/.exec(volumeName)?.[1];
