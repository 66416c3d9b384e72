// Edits the files of a draft, and shows the error that the server found in them.

import { sentence } from '../../lib/format.js';
import { Button, confirm, html, Notice, useAction, useLayoutEffect, useState } from '../../ui.js';
import { removeFile, writeFile } from './draft.js';
import { FileDialog, UploadButton } from './file-controls.js';
import { addUploads, listDropped } from './uploads.js';
import { Workspace } from './workspace.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('./draft.js').Draft} Draft
 * @typedef {import('./draft.js').StackFile} StackFile
 * @typedef {import('./uploads.js').Upload} Upload
 * @typedef {Partial<import('../../lib/api-types.js').ErrorLocation> & {reason: string}} Failure
 */

/**
 * The message of a failure stays while the user fixes it. Its mark goes with the first edit, which can move lines.
 * @param {{draft: Draft, original?: Draft, failure: Failure | null, onChange: (draft: Draft) => void,
 *   onName: (suggestion: string) => void}} props
 * @returns {View}
 */
export function FileEditor({ draft, original, failure, onChange, onName }) {
  const [path, setPath] = useState(draft.composeFiles[0]);
  const [dialog, setDialog] = useState(/** @type {{file?: StackFile} | null} */ (null));
  const [mark, setMark] = useState(failure);
  useLayoutEffect(() => {
    setMark(failure);
    if (failure?.file) setPath(failure.file);
  }, [failure]);
  /** @type {(next: Draft, shown?: string) => void} */
  const change = (next, shown) => {
    onChange(next);
    setMark(null);
    if (shown) setPath(shown);
  };
  /** @type {(uploads: Upload[] | Promise<Upload[]>, keepsPaths?: boolean) => Promise<void>} */
  const add = async (uploads, keepsPaths) => {
    const added = await addUploads(draft, await uploads, keepsPaths);
    const losses = added.replaced.map((replaced) => `The current content of ${replaced}`);
    if (losses.length > 0 && !(await confirm({ title: 'Replace files?', losses, action: 'Replace' }))) return;
    change(added.draft, added.shown);
    onName(added.name);
  };
  const upload = useAction(add);
  /** @type {(file: StackFile) => Promise<void>} */
  const remove = async (file) => {
    const question = { title: `Delete ${file.path}?`, losses: ['Its content in this editor'], action: 'Delete file' };
    if (await confirm(question)) change(removeFile(draft, file.path), draft.composeFiles[0]);
  };
  /** @type {(file: StackFile) => unknown[]} */
  const menu = (file) => (file.path === draft.composeFiles[0] ? [] : [
    { label: 'Rename or change mode', icon: 'pencil', onSelect: () => setDialog({ file }) },
    { label: 'Delete', icon: 'trash-2', danger: true, onSelect: () => remove(file) },
  ]);
  /** @type {(event: DragEvent) => void} */
  const drag = (event) => {
    if (!event.dataTransfer?.types.includes('Files')) return;
    // CodeMirror would insert a dropped file into the text.
    event.preventDefault();
    event.stopPropagation();
    if (event.type === 'drop') upload.run(listDropped(event.dataTransfer));
  };
  return html`<div class="column" onDragOverCapture=${drag} onDropCapture=${drag}>
    ${upload.error && html`<${Notice} tone="bad" title="Upload failed">${upload.error}<//>`}
    ${failure && html`<${FailureNotice} failure=${failure} draft=${draft} onChange=${change} onUpload=${upload.run} />`}
    <${Workspace} draft=${draft} original=${original} path=${path} error=${mark} menu=${menu} onSelect=${setPath}
      onEdit=${(edited, content) => change(writeFile(draft, edited, content))}>
      <div class="stack-file-buttons">
        <${Button} small icon="plus" onClick=${() => setDialog({})}>New file<//>
        <${UploadButton} label="Upload files" onUpload=${upload.run} />
        <${UploadButton} label="Upload directory" isDirectory onUpload=${upload.run} />
      </div>
    <//>
    <p class="small muted stack-keys">Drop files or a directory here. Tab indents; Esc, then Tab, leaves the editor.</p>
    ${dialog && html`<${FileDialog} draft=${draft} file=${dialog.file} onChange=${change}
      onClose=${() => setDialog(null)} />`}
  </div>`;
}

/**
 * @param {import('./file-controls.js').DraftProps & {failure: Failure, onUpload: Function}} props
 * @returns {View}
 */
function FailureNotice({ failure: { file, line, key, reason, missing }, draft, onChange, onUpload }) {
  if (draft.files.some((it) => it.path === missing && !it.isPlaceholder)) return null;
  const title = file ? `Error in ${file}${line ? `, line ${line}` : ''}` : 'The stack cannot be deployed';
  const actions = missing && html`
    <${UploadButton} label="Upload it" path=${missing} onUpload=${onUpload} />
    <${Button} small onClick=${() => onChange(writeFile(draft, missing, new Uint8Array()), missing)}>Create it<//>`;
  return html`<${Notice} tone="bad" title=${title} actions=${actions}>
    ${key ? html`<code>${key}</code>: ${reason}` : sentence(reason)}
  <//>`;
}
