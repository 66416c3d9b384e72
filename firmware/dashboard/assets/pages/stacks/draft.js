// The files and settings of a stack while they are edited. Every change returns a new draft.

import { areEqual, encode, fromBase64, toBase64 } from './encoding.js';

/**
 * @typedef {object} StackFile
 * @property {string} path Relative to the Compose file.
 * @property {Uint8Array} bytes
 * @property {string} mode Octal; empty for the default.
 * @property {number} modified Unix seconds; 0 if unknown.
 * @property {boolean} [isPlaceholder] An empty `.env` that is shown, but not sent.
 *
 * @typedef {object} Draft
 * @property {StackFile[]} files
 * @property {string[]} composeFiles The main Compose file, followed by those that are merged into it.
 * @property {string[]} envFiles
 * @property {Record<string, string>} environment Variables from the shell that deployed the stack.
 * @property {string[]} profiles
 * @property {string[]} omitted Paths that are deployed, but not stored.
 *
 * @typedef {Partial<import('../../lib/api-types.js').StackSources> & {Compose: string}} Sources The body of a
 *   deployment or an export.
 */

/** In base64, this fits into a request of 8 MiB. */
const MAX_BYTES = 5 * 2 ** 20;
const MAX_FILES = 1000;
const OVERRIDE = /^(docker-)?compose\.override\.ya?ml$/;

/**
 * @param {Sources} sources
 * @returns {Draft}
 */
export function fromSources(sources) {
  const composeFiles = sources.ComposeFiles?.length ? sources.ComposeFiles : ['compose.yaml'];
  const envFiles = sources.EnvFiles ?? [];
  /** @type {StackFile[]} */
  const files = Object.entries(sources.Files ?? {}).map(([path, content]) => {
    const attributes = sources.Attributes?.[path];
    return { path, bytes: fromBase64(content), mode: attributes?.Mode ?? '', modified: attributes?.Modified ?? 0 };
  });
  files.push({ path: composeFiles[0], bytes: encode(sources.Compose), mode: '', modified: 0 });
  if (envFiles.length === 0 && !files.some((file) => isInside(file.path, '.env'))) {
    files.push({ path: '.env', bytes: encode(''), mode: '', modified: 0, isPlaceholder: true });
  }
  const { Environment: environment = {}, Profiles: profiles = [], Omitted: omitted = [] } = sources;
  return { files, composeFiles, envFiles, environment, profiles, omitted };
}

/**
 * The Compose file is sent as bytes too, so that the server reads it exactly as the CLI would.
 * @param {Draft} draft
 * @returns {Sources}
 */
export function toSources(draft) {
  const files = draft.files.filter((file) => !file.isPlaceholder);
  checkLimits(files.map((file) => file.bytes.length));
  const described = files.filter((file) => file.mode || file.modified);
  return {
    Compose: '',
    Files: Object.fromEntries(files.map((file) => [file.path, toBase64(file.bytes)])),
    Attributes: Object.fromEntries(described.map((file) => [file.path, { Mode: file.mode, Modified: file.modified }])),
    ComposeFiles: draft.composeFiles,
    EnvFiles: draft.envFiles,
    Environment: draft.environment,
    Profiles: draft.profiles,
    Omitted: draft.omitted,
  };
}

/**
 * @param {number[]} sizes
 * @returns {void}
 */
export function checkLimits(sizes) {
  if (sizes.length > MAX_FILES || sizes.reduce((sum, size) => sum + size, 0) > MAX_BYTES) {
    throw new Error('The dashboard sends up to 5 MiB in 1,000 files. For more, use "bramble stack deploy".');
  }
}

/**
 * @param {Draft} draft
 * @param {string} path
 * @returns {StackFile | undefined}
 */
export function findFile(draft, path) {
  return draft.files.find((file) => file.path === path);
}

/**
 * Adds a file, or replaces its content and keeps its mode.
 * @param {Draft} draft
 * @param {string} path
 * @param {Uint8Array} bytes
 * @param {number} [modifiedMs]
 * @returns {Draft}
 */
export function writeFile(draft, path, bytes, modifiedMs = Date.now()) {
  const old = findFile(draft, path);
  if (old && !old.isPlaceholder && areEqual(old.bytes, bytes)) return draft;
  // Browsers do not report modes. The server makes scripts executable, and this does so for programs.
  const mode = old?.mode ?? (areEqual(bytes.subarray(0, 4), encode('\x7fELF')) ? '755' : '');
  const file = { path, bytes, mode, modified: Math.max(0, Math.floor(modifiedMs / 1000)) };
  const files = [...draft.files.filter((other) => other !== old), file];
  const next = { ...draft, files, omitted: draft.omitted.filter((other) => other !== path) };
  return !old && OVERRIDE.test(path) ? setMerged(next, path, true) : next;
}

/**
 * @param {Draft} draft
 * @param {string} from
 * @param {{path: string, mode?: string}} change
 * @returns {Draft}
 */
export function changeFile(draft, from, change) {
  /** @type {(paths: string[]) => string[]} */
  const rename = (paths) => paths.map((path) => (path === from ? change.path : path));
  const kept = draft.files.filter((file) => file.path === from || file.path !== change.path);
  const files = kept.map((file) => (file.path === from ? { ...file, ...change, isPlaceholder: false } : file));
  return { ...draft, files, composeFiles: rename(draft.composeFiles), envFiles: rename(draft.envFiles) };
}

/**
 * @param {Draft} draft
 * @param {string} path
 * @returns {Draft}
 */
export function removeFile(draft, path) {
  const files = draft.files.filter((file) => file.path !== path);
  return { ...setMerged(draft, path, false), files, envFiles: draft.envFiles.filter((other) => other !== path) };
}

/**
 * @param {Draft} draft
 * @param {string} path
 * @param {boolean} isMerged Whether the file is merged into the Compose file.
 * @returns {Draft}
 */
export function setMerged(draft, path, isMerged) {
  if (draft.composeFiles.includes(path) === isMerged) return draft;
  const others = draft.composeFiles.filter((other) => other !== path);
  return { ...draft, composeFiles: isMerged ? [...others, path] : others };
}

/**
 * Normalizes a path that a user typed, and throws if no file can have it.
 * @param {Draft} draft
 * @param {string} text
 * @param {string} [own] The file's current path.
 * @returns {string}
 */
export function parsePath(draft, text, own) {
  const typed = text.trim().replaceAll('\\', '/');
  const parts = typed.split('/').filter((part) => part !== '' && part !== '.');
  const path = parts.join('/');
  const hasInnerParent = parts.some((part, index) => part === '..' && index > 0 && parts[index - 1] !== '..');
  if (!path || /^(\/|~\/|[a-z]:\/)|\/$/i.test(typed) || hasInnerParent || parts.at(-1) === '..') {
    throw new Error('Enter a file path relative to the Compose file, such as config/site.conf.');
  }
  const others = draft.files.filter((file) => file.path !== own && !file.isPlaceholder);
  const taken = others.find((file) => isInside(file.path, path) || isInside(path, file.path));
  if (taken) throw new Error(`The file ${taken.path} already exists.`);
  return path;
}

/**
 * @param {string} path
 * @param {string} directory
 * @returns {boolean} Whether the path is that directory or lies below it.
 */
export function isInside(path, directory) {
  return directory === '.' || path === directory || path.startsWith(`${directory}/`);
}

/**
 * @param {StackFile} file
 * @param {Draft} original
 * @returns {boolean}
 */
export function isChanged(file, original) {
  const old = findFile(original, file.path);
  return !old || old.mode !== file.mode || !areEqual(old.bytes, file.bytes);
}

/**
 * @param {Draft} draft
 * @param {Draft} original
 * @returns {boolean}
 */
export function differs(draft, original) {
  /** @type {(it: Draft) => string} */
  const settings = (it) => JSON.stringify({ ...it, files: it.files.length });
  return settings(draft) !== settings(original) || draft.files.some((file) => isChanged(file, original));
}

/**
 * @param {Draft} draft
 * @param {Draft} original
 * @returns {string[]} A warning for each directory that has edits, but keeps its deployed content.
 */
export function undeliveredEdits(draft, original) {
  const edited = draft.files.filter((file) => isChanged(file, original));
  const kept = draft.omitted.filter((path) => path !== '.' && edited.some((file) => isInside(file.path, path)));
  return kept.map((path) => `Your changes in ${path} are not delivered unless you choose Replace for it.`);
}
