// Reads Docker's log streams, and keeps the newest lines in order.

import { lines } from '../../lib/api.js';
import { parseAnsi } from './ansi.js';

/**
 * @typedef {object} Entry
 * @property {string} time RFC 3339 with a fixed number of digits, so that it sorts as text.
 * @property {string} raw
 * @property {string} [origin] The task's ID.
 * @property {string} [label] The task's name.
 * @property {boolean} [isWarning] The server's remark that lines are missing.
 */
/** @typedef {Entry & {key: number, text: string}} Line */

export const DOCKER_QUERY = { stdout: true, stderr: true, timestamps: true };
const HEADER_BYTES = 8;
const ENGINE_CHANNEL = 3;
const PREFIX = /^(\d{4}-\S+Z) (?:com\.docker\.swarm\.node\.id=\S+task\.id=(\w+) )?/;

/** @param {string} record @returns {Entry} */
function parseRecord(record) {
  const [prefix = '', time = '', origin = ''] = PREFIX.exec(record) ?? [];
  return { time, origin, raw: record.slice(prefix.length) };
}

/** @param {Response} response @returns {AsyncGenerator<Entry>} */
export async function* dockerEntries(response) {
  if (!response.body || !response.headers.get('content-type')?.includes('multiplexed')) {
    for await (const record of lines(response)) yield parseRecord(record);
    return;
  }
  const [reader, decoder] = [response.body.getReader(), new TextDecoder()];
  let rest = new Uint8Array();
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const joined = new Uint8Array(rest.length + chunk.value.length);
    joined.set(rest);
    joined.set(chunk.value, rest.length);
    rest = joined;
    while (rest.length >= HEADER_BYTES) {
      const end = HEADER_BYTES + new DataView(rest.buffer, rest.byteOffset).getUint32(4);
      if (rest.length < end) break;
      yield { ...parseRecord(decoder.decode(rest.subarray(HEADER_BYTES, end))), isWarning: rest[0] === ENGINE_CHANNEL };
      rest = rest.subarray(end);
    }
  }
}

export class LogBuffer {
  /** @type {Line[]} */
  lines = [];
  characters = 0;
  added = 0;

  /** @param {number} maxLines @param {number} maxCharacters */
  constructor(maxLines, maxCharacters) {
    this.maxLines = maxLines;
    this.maxCharacters = maxCharacters;
  }

  /** @param {Entry} entry @returns {void} */
  add(entry) {
    const text = parseAnsi(entry.raw).map((span) => span.text).join('');
    this.lines.push({ ...entry, key: this.added++, text });
    this.characters += entry.raw.length;
    if (this.lines.length > 2 * this.maxLines || this.characters > 2 * this.maxCharacters) this.snapshot();
  }

  /** Drops the oldest lines beyond the limits, and returns the rest in order. @returns {Line[]} */
  snapshot() {
    this.lines.sort((one, other) => Number(one.time > other.time) - Number(one.time < other.time));
    let dropped = 0;
    while (this.lines.length - dropped > this.maxLines || this.characters > this.maxCharacters) {
      this.characters -= this.lines[dropped++].raw.length;
    }
    this.lines.splice(0, dropped);
    return [...this.lines];
  }
}
