// The entries of the trash. The types mirror firmware/api-types/src/trash.rs.

/** @import {Place} from '../files/place.js' */
/**
 * @typedef {import('../../lib/api-types.js').TrashItem} Item
 * @typedef {import('../../lib/api-types.js').TrashEntry} Entry
 * @typedef {import('../../lib/api-types.js').TrashListing} Listing
 */

/** @type {(item: Item) => string} */
export const describeItem = ({ Volume, Path }) => (Path ? `${Volume}:${Path}` : Volume);

/** @type {(entry: Entry) => string} */
export const contentsOf = ({ Items, Missing }) => [...Items.map(describeItem), ...Missing].join(', ');

/** The root of an item, which its node serves as a read-only volume. @type {(entry: Entry, item: Item) => Place} */
export function rootOf(entry, { Name, Volume, NodeID, Hostname }) {
  /** The file browser reads only these fields. @type {Partial<Place['volume']>} */
  const volume = { Name, NodeID, Hostname, IsAvailable: true, Services: [] };
  const trash = { origin: Volume, time: entry.CreatedAt };
  return { volume: /** @type {Place['volume']} */ (volume), path: '/', trash };
}
