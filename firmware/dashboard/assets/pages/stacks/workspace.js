// The list of a stack's files beside the selected one, for the editor and for viewing a revision.

import { saveFile } from '../../lib/api.js';
import { bytes } from '../../lib/format.js';
import { Button, Empty, html, Icon, Menu, Notice, Resource, useMemo, useModule } from '../../ui.js';
import { findFile, isChanged } from './draft.js';
import { decode, encode } from './encoding.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('./draft.js').Draft} Draft
 * @typedef {import('./draft.js').StackFile} StackFile
 *
 * @typedef {object} WorkspaceProps
 * @property {Draft} draft
 * @property {string} path The selected file.
 * @property {(path: string) => void} onSelect
 * @property {Draft} [original] Files that differ from it are marked.
 * @property {{file: string, line: number}} [error]
 * @property {(path: string, content: Uint8Array) => void} [onEdit] Without it, the files are read-only.
 * @property {(file: StackFile) => unknown[]} [menu] More actions for the selected file.
 * @property {View} [children] Shown below the list.
 */

/**
 * @param {WorkspaceProps} props
 * @returns {View}
 */
export function Workspace({ draft, original, path, error, onSelect, onEdit, menu, children }) {
  /** @type {(file: StackFile) => number} */
  const rank = (file) => [...draft.composeFiles, '.env', file.path].indexOf(file.path);
  const files = draft.files.filter((file) => onEdit || !file.isPlaceholder);
  files.sort((one, other) => rank(one) - rank(other) || one.path.localeCompare(other.path));
  const selected = findFile(draft, path) ?? files[0];
  return html`<div class="stack-workspace">
    <div class="stack-files">
      <ul aria-label="Files">${files.map((file) => html`<li key=${file.path}>
        <button type="button" aria-current=${file === selected} onClick=${() => onSelect(file.path)}>
          <${Icon} name=${draft.composeFiles.includes(file.path) ? 'layers' : 'file'} />
          <span class="grow">${file.path}</span>
          ${error?.file === file.path
            ? html`<span class="small text-bad">error</span>`
            : original && isChanged(file, original) && html`<span class="small muted">edited</span>`}
        </button>
      </li>`)}</ul>
      ${children}
    </div>
    <${FileView} file=${selected} onEdit=${onEdit} items=${menu?.(selected) ?? []}
      error=${error?.file === selected.path ? error : undefined} />
  </div>`;
}

/**
 * @param {Pick<WorkspaceProps, 'error' | 'onEdit'> & {file: StackFile, items: unknown[]}} props
 * @returns {View}
 */
function FileView({ file, error, items, onEdit }) {
  const code = useModule(() => import('./code.js'));
  const decoded = useMemo(() => decode(file.bytes), [file.bytes]);
  const { encoding, text, newline } = decoded;
  const write = onEdit && ((/** @type {string} */ edited) => onEdit(file.path, encode(edited, decoded)));
  /** @type {() => void} */
  const download = () => saveFile(new Blob([file.bytes.slice()]), file.path.split('/').at(-1) ?? '');
  const facts = [
    bytes(file.bytes.length),
    file.mode && `mode ${file.mode}`,
    newline === '\r\n' && 'CRLF',
    encoding === 'UTF-16' && 'UTF-16, saved as UTF-8 if edited',
  ];
  return html`<div class="stack-file">
    <div class="stack-file-bar">
      <span class="mono strong truncate">${file.path}</span>
      <span class="small muted grow">${facts.filter(Boolean).join(' · ')}</span>
      <${Menu} label="File actions" items=${[{ label: 'Download', icon: 'download', onSelect: download }, ...items]} />
    </div>
    ${encoding === 'legacy' && write && html`<${Notice} tone="warning" title="This file is not UTF-8"
      actions=${html`<${Button} small onClick=${() => write(text)}>Convert to UTF-8<//>`}>
      It is shown as Windows-1252 and sent unchanged. To edit it, check its special characters and convert it.
    <//>`}
    ${encoding === 'binary'
      ? html`<${Empty} icon="file" title="Binary file">It is deployed unchanged.<//>`
      : html`<${Resource} of=${code}>${({ CodeEditor }) => html`<${CodeEditor} path=${file.path} text=${text}
          error=${error} onChange=${encoding === 'legacy' ? undefined : write} />`}<//>`}
  </div>`;
}
