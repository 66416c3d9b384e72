// Converts between the bytes of a file and the text in the editor. Files that are not edited keep their bytes.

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
