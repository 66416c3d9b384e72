// A path in a volume, in one of its backups or in the trash, and the requests that address it.

import { request, url } from '../../lib/api.js';
import { href } from '../../lib/router.js';
import { displayName, volumeKey } from '../storage/model.js';

/** @import {Backup, Volume} from '../storage/model.js' */
/** @import {Options} from '../../lib/api.js' */
/**
 * @typedef {Record<string, string>} Source The query parameters that select a backup, and its `time`.
 * @typedef {{origin: string, time: string}} Trashed The volume that an item of the trash comes from, and when.
 * @typedef {{volume: Volume, path: string, source?: Source, trash?: Trashed}} Place
 * @typedef {import('../../lib/api-types.js').FileEntry} Entry
 * @typedef {import('../../lib/api-types.js').FilePage} Listing
 */

const SOURCE_KEYS = ['backup', 'location', 'holder', 'offsite', 'time'];

export const TRASH_TRAIL = [{ label: 'Storage', href: '#/storage' }, { label: 'Trash', href: '#/trash' }];

/** @type {(place: Place) => boolean} */
export const isWritable = ({ source, trash }) => !source && !trash;

/** Whether the file has changed since it was read, or already exists. @type {(error: any) => boolean} */
export const isConflict = (error) => error?.status === 412;

/** @type {(path: string) => string[]} */
const segments = (path) => path.split('/').filter(Boolean);

/** @type {(volume: Volume, query: URLSearchParams) => Place} */
export function placeOf(volume, query) {
  const source = Object.fromEntries([...query].filter(([key]) => SOURCE_KEYS.includes(key)));
  const path = `/${segments(query.get('path') ?? '').join('/')}`;
  return { volume, path, source: source.backup || source.offsite ? source : undefined };
}

/** @type {(backup: Backup) => Source} */
export const sourceOf = ({ File, Location, NodeID, CreatedAt }) =>
  ({ backup: File, location: Location, holder: NodeID, time: CreatedAt });

/** @type {(place: Place) => string} */
export const linkTo = ({ volume, path, source, trash }) =>
  `${href(trash ? 'trash' : 'files', volumeKey(volume))}?${new URLSearchParams({ path, ...source })}`;

/** @type {(place: Place, name: string) => Place} */
export const childOf = (place, name) => ({ ...place, path: `/${segments(`${place.path}/${name}`).join('/')}` });

/** @type {(place: Place) => Place} */
export const parentOf = (place) => ({ ...place, path: `/${segments(place.path).slice(0, -1).join('/')}` });

/** @type {(place: Place) => string} */
export const nameOf = ({ volume, path, trash }) => segments(path).at(-1) ?? trash?.origin ?? displayName(volume);

/**
 * The API path and options of a route below `files`.
 * @type {(place: Place, route: string, options?: Options) => [string, Options]}
 */
export function endpoint({ volume, path, source }, route, options = {}) {
  // A backup is readable without its volume's node.
  const node = source && !volume.IsAvailable ? null : volume.NodeID;
  const query = { node, path, ...source, time: null, ...options.query };
  return [url`/bramble/volumes/${volume.Name}/files` + route, { ...options, query }];
}

/** @type {(method: string, place: Place, route: string, options?: Options) => Promise<Response>} */
export const send = (method, place, route, options) => request(...endpoint(place, route, { ...options, method }));

/** @type {(place: Place, options?: Options) => Promise<Listing>} */
export const list = async (place, options) => (await send('GET', place, '', options)).json();
