// Adds files and directories from the user's computer to a draft.

import { changeFile, checkLimits, findFile, writeFile } from './draft.js';
import { areEqual, decode } from './encoding.js';

/**
 * @typedef {import('./draft.js').Draft} Draft
 * @typedef {{path: string, file: File}} Upload
 * @typedef {{path: string, bytes: Uint8Array, modified: number}} Loaded
 */

/** In Compose's order of precedence. */
const COMPOSE_NAMES = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml'];
const IGNORED = /(^|\/)(\.git|\.DS_Store|Thumbs\.db)(\/|$)/;

/**
 * Lists dropped files and the contents of dropped directories.
 * @param {DataTransfer} transfer
 * @returns {Promise<Upload[]>}
 */
export async function listDropped(transfer) {
  const pending = [...transfer.items].flatMap((item) => item.webkitGetAsEntry() ?? []);
  if (pending.length === 0) return [...transfer.files].map((file) => ({ path: file.name, file }));
  const uploads = [];
  for (const entry of pending) {
    if (IGNORED.test(entry.name)) continue;
    if (entry.isFile) {
      const file = await new Promise((done, fail) => /** @type {FileSystemFileEntry} */ (entry).file(done, fail));
      uploads.push({ path: entry.fullPath.slice(1), file });
      checkLimits(uploads.map((upload) => upload.file.size));
      continue;
    }
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
    let batch;
    do {
      batch = await new Promise((done, fail) => reader.readEntries(done, fail));
      pending.push(...batch);
    } while (batch.length > 0);
  }
  return uploads;
}

/**
 * `replaced` lists the files whose content is overwritten, and `name` suggests a name for the stack.
 * @param {Draft} draft
 * @param {Upload[]} uploads
 * @param {boolean} [keepsPaths] Whether the paths are final, so that none is taken for the Compose file.
 * @returns {Promise<{draft: Draft, shown: string, replaced: string[], name: string}>}
 */
export async function addUploads(draft, uploads, keepsPaths = false) {
  const wanted = uploads.filter((upload) => !IGNORED.test(upload.path));
  if (wanted.length === 0) throw new Error('The selection contains no files.');
  checkLimits(wanted.map((upload) => upload.file.size));
  const files = await Promise.all(wanted.map(read));
  const compose = keepsPaths ? undefined : findCompose(draft, files);
  const base = compose?.path.split('/').slice(0, -1) ?? [];
  const shown = relative(base, (compose ?? files[0]).path);
  let next = compose ? changeFile(draft, draft.composeFiles[0], { path: shown }) : draft;
  const replaced = [];
  for (const file of files) {
    const path = relative(base, file.path);
    const old = findFile(next, path);
    if (old?.bytes.length && !areEqual(old.bytes, file.bytes)) replaced.push(path);
    next = writeFile(next, path, file.bytes, file.modified);
  }
  checkLimits(next.files.map((file) => file.bytes.length));
  const name = base.at(-1) ?? (compose && !/compose/i.test(shown) ? shown.replace(/\..*/, '') : '');
  return { draft: next, shown, replaced, name: name.toLowerCase().replace(/^[^a-z0-9]+|[^a-z0-9_-]/g, '') };
}

/**
 * @param {Upload} upload
 * @returns {Promise<Loaded>}
 */
async function read({ path, file }) {
  try {
    return { path, bytes: new Uint8Array(await file.arrayBuffer()), modified: file.lastModified };
  } catch {
    throw new Error(`Failed to read ${path}. No files were added.`);
  }
}

/**
 * Only a standard name, or its own, replaces an existing Compose file. Without one, any YAML file with services does.
 * @param {Draft} draft
 * @param {Loaded[]} files
 * @returns {Loaded | undefined}
 */
function findCompose(draft, files) {
  const main = draft.composeFiles[0];
  const isEmpty = !findFile(draft, main)?.bytes.length;
  const names = [main, ...COMPOSE_NAMES];
  /** @type {(file: Loaded) => number} */
  const depth = (file) => file.path.split('/').length;
  /** @type {(file: Loaded) => number} */
  const rank = (file) => names.indexOf(file.path.split('/').at(-1) ?? '');
  const candidates = files
    .filter((file) => (file.path === main || !findFile(draft, file.path)) && (isEmpty || depth(file) <= 2))
    .sort((one, other) => depth(one) - depth(other) || rank(one) - rank(other));
  const named = candidates.find((file) => rank(file) >= 0);
  if (named || !isEmpty) return named;
  const yaml = candidates.filter((file) => /(?<!\.override)\.ya?ml(\.txt)?$/i.test(file.path));
  return yaml.find((file) => /^["']?services["']?\s*:.*\b(image|build)["']?\s*:/ms.test(decode(file.bytes).text));
}

/**
 * @param {string[]} base The components of a directory.
 * @param {string} path
 * @returns {string} The path as seen from that directory.
 */
function relative(base, path) {
  const parts = path.split('/');
  let common = 0;
  while (common < base.length && base[common] === parts[common]) common += 1;
  return [...base.slice(common).fill('..'), ...parts.slice(common)].join('/');
}
