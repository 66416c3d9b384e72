// Creates, changes and shows a secret or config. Content is passed on byte for byte.

import { post, saveFile, url } from '../../lib/api.js';
import { bytes } from '../../lib/format.js';
import {
  Button, Code, Dialog, FileField, FormDialog, html, Notice, SelectField, TextField, toast, useMemo, useState,
} from '../../ui.js';
import { fromBase64, toBase64 } from '../stacks/encoding.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {'secret' | 'config'} Kind
 * @typedef {import('../../lib/api-types.js').SecretOrConfig & {users: string[], stack?: string,
 *   manager?: string}} Entry
 */

// The node enforces these limits. Checking them here avoids reading a huge file into memory.
const LIMITS_KIB = { secret: 500, config: 1000 };
const INPUTS = [{ value: 'text', label: 'Text' }, { value: 'file', label: 'A file' }];

/**
 * The content as text, or null if a text field would not preserve it.
 * @type {(content: Uint8Array) => ?string}
 */
function asText(content) {
  const text = new TextDecoder('utf-8', { ignoreBOM: true }).decode(content);
  const hasMixedLineEnds = text.includes('\r') && /[\r\n]/.test(text.replaceAll('\r\n', ''));
  return hasMixedLineEnds || text.includes('\0') || text.includes('\ufffd') ? null : text;
}

/** @type {(kind: Kind, content: Blob) => Promise<string>} */
async function encode(kind, content) {
  // The API takes an update without content for a change of labels.
  if (content.size === 0) throw new Error(`a ${kind} cannot be empty`);
  if (content.size > LIMITS_KIB[kind] * 1024) throw new Error(`a ${kind} can hold at most ${LIMITS_KIB[kind]} KiB`);
  return toBase64(new Uint8Array(await content.arrayBuffer()));
}

/**
 * Without `entry`, it creates one.
 * @type {(props: {kind: Kind, entry?: Entry, onClose: () => void}) => View}
 */
export function EditDialog({ kind, entry, onClose }) {
  const original = useMemo(() => asText(fromBase64(entry?.Spec.Data ?? '')), [entry]);
  const [name, setName] = useState(entry?.Spec.Name ?? '');
  const [input, setInput] = useState(original === null ? 'file' : 'text');
  const [text, setText] = useState(original?.replaceAll('\r\n', '\n') ?? '');
  const [file, setFile] = useState(/** @type {?File} */ (null));
  const save = async () => {
    const typed = original?.includes('\r\n') ? text.replaceAll('\n', '\r\n') : text;
    const spec = { ...entry?.Spec, Name: name.trim(), Data: await encode(kind, file ?? new Blob([typed])) };
    if (entry) await post(url`/${kind}s/${entry.ID}/update`, spec, { query: { version: entry.Version.Index } });
    else await post(`/${kind}s/create`, spec);
    toast(`${entry ? 'Updated' : 'Created'} ${kind} ${spec.Name}`);
  };
  const spaces = text === text.trim() ? '' : ' It starts or ends with a space or line break, which is stored too.';
  return html`<${FormDialog} title=${entry ? `Update ${name}` : `New ${kind}`} wide=${kind === 'config'}
    submit="${entry ? 'Update' : 'Create'} ${kind}" disabled=${input === 'file' && !file} onSubmit=${save}
    onClose=${onClose}>
    ${!entry && html`<${TextField} label="Name" required value=${name} onInput=${setName}
      hint="Refer to it in a Compose file with external: true." />`}
    <${SelectField} label="Source" value=${input} options=${INPUTS} onChange=${(chosen) => {
      setInput(chosen);
      setFile(null);
    }} />
    ${input === 'file'
      ? html`<${FileField} label="File" hint="Stored unchanged." onChange=${([chosen]) => setFile(chosen)} />`
      : html`<${TextField} label="Content" multiline mono required rows=${kind === 'config' ? 14 : 4} value=${text}
          onInput=${setText} hint=${kind === 'secret' && `It is never shown again.${spaces}`} />`}
    ${entry && html`<${Notice} tone="warning" title="The current content will be lost">
      ${entry.users.length > 0 && `This restarts or reloads ${entry.users.join(', ')}. `}
      ${entry.stack && `The next deployment of ${entry.stack} undoes this: edit the stack for a lasting change.`}
    <//>`}
  <//>`;
}

/** @type {(props: {entry: Entry, onClose: () => void}) => View} */
export function ConfigDialog({ entry, onClose }) {
  const content = fromBase64(entry.Spec.Data ?? '');
  const text = asText(content);
  const save = () => saveFile(new Blob([content.slice()]), entry.Spec.Name);
  return html`<${Dialog} title=${entry.Spec.Name} wide onClose=${onClose}
    actions=${html`<${Button} icon="download" onClick=${save}>Download<//>`}>
    ${text === null
      ? html`<p>This config (${bytes(content.length)}) is not UTF-8 text with uniform line endings.</p>`
      : html`<${Code} text=${text} />`}
  <//>`;
}
