// Formats, filters and sorts values for display.

/** @type {[number, string][]} */
const TIME_UNITS = [[86400, 'd'], [3600, 'h'], [60, 'min']];
const BYTE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

/** Compares text so that `pi-2` precedes `pi-10`. */
export const compareText = new Intl.Collator(undefined, { numeric: true }).compare;

/** @type {(one: {name: string}, other: {name: string}) => number} */
export const byName = (one, other) => compareText(one.name, other.name);

/** @type {(size: number) => string} */
export function bytes(size) {
  const power = Math.min(BYTE_UNITS.length - 1, Math.floor(Math.log2(Math.max(1, size)) / 10));
  const value = size / 1024 ** power;
  return `${value.toFixed(value < 10 && power > 0 ? 1 : 0)} ${BYTE_UNITS[power]}`;
}

/** A duration in its largest unit. @type {(milliseconds: number) => string} */
export function duration(milliseconds) {
  const seconds = Math.max(0, Math.round(milliseconds / 1000));
  const [size, unit] = TIME_UNITS.find(([size]) => seconds >= size) ?? [1, 's'];
  return `${Math.floor(seconds / size)} ${unit}`;
}

/** @type {(time: number | string) => string} */
export const dateTime = (time) => new Date(time).toLocaleString(undefined, { dateStyle: 'medium', timeStyle: 'short' });

/** Converts the UTC times in a message from the API. @type {(text: string) => string} */
export const withLocalTimes = (text) => text.replace(/\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ/g, (time) => dateTime(time));

/** @type {(share: number) => string} */
export const percent = (share) => `${Math.round(100 * (share || 0))}%`;

/** @type {(number: number, noun: string, plural?: string) => string} */
export const count = (number, noun, plural = `${noun}s`) => `${number} ${number === 1 ? noun : plural}`;

/** @type {(text: string) => string} */
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** Turns an API message into a sentence. A leading identifier keeps its case. @type {(text: string) => string} */
export function sentence(text) {
  const start = /^[a-z]+( |$)/.test(text) ? capitalize(text) : text;
  return /(^|[.!?…])$/.test(start) ? start : `${start}.`;
}

/** @type {(error: unknown) => string} */
export const errorText = (error) =>
  sentence(error instanceof Error ? error.message : String(error)).replace(/`([^`]+)`/g, '“$1”');

/** An image reference without digest and default registry. @type {(reference: string) => string} */
export const imageName = (reference) => reference.replace(/@sha256:.*/, '').replace(/^docker\.io\/(library\/)?/, '');

/** @type {(id: string) => string} */
export const shortId = (id) => id.replace(/^sha256:/, '').slice(0, 12);

/** An address as the host of a URL. @type {(address: string) => string} */
export const urlHost = (address) => (address.includes(':') ? `[${address}]` : address);

/**
 * Whether each word of a search occurs in one of the texts.
 * @type {(search: string, ...texts: (string | null | undefined)[]) => boolean}
 */
export function matches(search, ...texts) {
  const text = texts.join(' ').toLowerCase();
  return search.toLowerCase().split(/\s+/).every((word) => text.includes(word));
}

/** @type {<T, K>(items: Iterable<T>, keyOf: (item: T) => K) => Map<K, T[]>} */
export function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return groups;
}
