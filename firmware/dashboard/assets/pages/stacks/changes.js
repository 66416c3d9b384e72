// Names what an edit changed between two revisions. It never quotes a value, which could be a secret.

import { findFile } from './draft.js';
import { areEqual, decode } from './encoding.js';

/** @import {Draft, StackFile} from './draft.js' */

const NAMES_SHOWN = 4;

/** @type {(names: string[], separator: string) => string} */
const abbreviate = (names, separator) =>
  names.slice(0, NAMES_SHOWN).join(separator) + (names.length > NAMES_SHOWN ? ' and more' : '');

/** Each line of a Compose file, with its parents, and the key it belongs to. @type {(file: StackFile) => string[][]} */
function keyedLines({ bytes }) {
  let parents = /** @type {{depth: number, key: string}[]} */ ([]);
  return decode(bytes).text.split('\n').filter((line) => /^\s*[^\s#]/.test(line)).map((line) => {
    const [, indentation = '', key] = line.match(/^([\s-]*)(?:([\w.-]+):(?:\s|$))?/) ?? [];
    parents = parents.filter(({ depth }) => depth < indentation.length);
    if (key) parents.push({ depth: indentation.length, key });
    const keys = parents.map((it) => it.key);
    return [`${keys} ${line.trim()}`, keys[0] === 'services' ? keys.slice(1, 3).reverse().join(' of ') : keys[0]];
  });
}

/** @type {(before: StackFile, after: StackFile) => string[]} */
function changedKeys(before, after) {
  const sides = [before, after].map(keyedLines);
  const lines = sides.map((side) => new Set(side.map(([line]) => line)));
  const changed = sides.flat().filter(([line, key]) => key && !lines.every((side) => side.has(line)));
  return [...new Set(changed.map(([, key]) => key))];
}

/** @type {(before: Draft, after: Draft) => string} */
export function describeEdit(before, after) {
  const paths = new Set([...after.composeFiles, ...[...after.files, ...before.files].map((file) => file.path)]);
  const files = [...paths].flatMap((path) => {
    const [old, current] = [findFile(before, path), findFile(after, path)];
    if (!old || !current) return `${current ? 'Added' : 'Removed'} ${path}`;
    if (areEqual(old.bytes, current.bytes)) return [];
    const keys = after.composeFiles.includes(path) ? changedKeys(old, current) : [];
    return keys.length > 0 ? `Changed ${abbreviate(keys, ', ')}` : `Edited ${path}`;
  });
  const settings = ['environment', 'profiles'].filter((it) => JSON.stringify(before[it]) !== JSON.stringify(after[it]));
  return abbreviate([...files, ...settings.map((name) => `Changed the ${name}`)], ' · ');
}
