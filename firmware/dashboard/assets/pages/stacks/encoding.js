// Converts between the bytes of a file and the text in the editor. Files that are not edited keep their bytes.

import { groupBy } from '../../lib/format.js';

/**
 * @typedef {object} Decoded
 * @property {'UTF-8' | 'UTF-16' | 'legacy' | 'binary'} encoding
 * @property {string} text With `\n` line endings. For `legacy`, a guess that assumes Windows-1252.
 * @property {string} newline
 * @property {boolean} hasBom Whether it starts with the byte order mark of UTF-8.
 */

/**
 * @param {Uint8Array} bytes
 * @returns {Decoded}
 */
export function decode(bytes) {
  const wide = utf16Label(bytes);
  /** @type {Decoded['encoding']} */
  let encoding = wide ? 'UTF-16' : 'UTF-8';
  let text;
  try {
    text = new TextDecoder(wide ?? 'utf-8', { fatal: true }).decode(bytes);
  } catch {
    encoding = 'legacy';
    text = new TextDecoder('windows-1252').decode(bytes);
  }
  // biome-ignore lint/suspicious/noControlCharactersInRegex: text files do not have them
  if (/[\x00-\x08]/.test(text)) return { encoding: 'binary', text: '', newline: '\n', hasBom: false };
  const newline = text.match(/\r?\n/)?.[0] ?? '\n';
  const hasBom = bytes[0] === 0xef && bytes[1] === 0xbb && bytes[2] === 0xbf;
  return { encoding, text: text.replace(/\r\n?/g, '\n'), newline, hasBom };
}

/**
 * Encodes text as UTF-8, with the line endings and byte order mark of the original.
 * @param {string} text
 * @param {Decoded} [original]
 * @returns {Uint8Array}
 */
export function encode(text, original) {
  return new TextEncoder().encode((original?.hasBom ? '\ufeff' : '') + text.replace(/\n/g, original?.newline ?? '\n'));
}

/**
 * Encodes text with the original's encoding and byte order mark. Each unchanged line keeps its own line ending.
 * @param {string} text
 * @param {Uint8Array} original
 * @returns {Uint8Array}
 */
export function encodeLike(text, original) {
  const label = decode(original).encoding === 'legacy' ? 'windows-1252' : (utf16Label(original) ?? 'utf-8');
  const decoder = new TextDecoder(label, { ignoreBOM: true });
  const before = decoder.decode(original);
  const bom = before.startsWith('\ufeff') ? '\ufeff' : '';
  const lines = [...before.slice(bom.length).matchAll(/([^\r\n]*)(\r\n?|\n)/gy)];
  const usual = lines[0]?.[2] ?? '\n';
  const known = groupBy(lines.reverse(), ([, line]) => line);
  const after = bom + text.replace(/([^\n]*)\n/gy, (_, line) => line + (known.get(line)?.pop()?.[2] ?? usual));
  if (label === 'utf-8') return new TextEncoder().encode(after);
  if (label === 'windows-1252') {
    const alphabet = decoder.decode(Uint8Array.from({ length: 256 }, (_, byte) => byte));
    const foreign = [...after].find((character) => !alphabet.includes(character));
    if (foreign) throw new Error(`this file is not UTF-8, and Windows-1252 cannot store \`${foreign}\``);
    return Uint8Array.from(after, (character) => alphabet.indexOf(character));
  }
  const units = new DataView(new ArrayBuffer(2 * after.length));
  for (let at = 0; at < after.length; at++) units.setUint16(2 * at, after.charCodeAt(at), label === 'utf-16le');
  return new Uint8Array(units.buffer);
}

/**
 * @param {Uint8Array} bytes
 * @returns {string}
 */
export function toBase64(bytes) {
  let binary = '';
  for (let at = 0; at < bytes.length; at += 8192) binary += String.fromCharCode(...bytes.subarray(at, at + 8192));
  return btoa(binary);
}

/**
 * @param {string} text
 * @returns {Uint8Array}
 */
export function fromBase64(text) {
  return Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
}

/**
 * @param {Uint8Array} one
 * @param {Uint8Array} other
 * @returns {boolean}
 */
export function areEqual(one, other) {
  return one === other || (one.length === other.length && one.every((byte, index) => byte === other[index]));
}

/**
 * @param {Uint8Array} bytes
 * @returns {string | null}
 */
function utf16Label([first, second]) {
  if ((first === 0xff && second === 0xfe) || (first > 0 && first < 0x80 && second === 0)) return 'utf-16le';
  if ((first === 0xfe && second === 0xff) || (first === 0 && second > 0 && second < 0x80)) return 'utf-16be';
  return null;
}
