// Shows one file, and edits it if it is text.

import { saveFile } from '../../lib/api.js';
import { errorText } from '../../lib/format.js';
import { conditionsOf } from '../../lib/problems.js';
import { navigate, useLeaveGuard } from '../../lib/router.js';
import {
  Button, Card, Dialog, Empty, html, loadStyles, Menu, Notice, Problems, Resource, useAction, useModule, useResource,
  useState,
} from '../../ui.js';
import { decode, encodeLike, toBase64 } from '../stacks/encoding.js';
import { undoAdvice } from '../trash/undo.js';
import { describe, downloadEntry, menuOf } from './actions.js';
import { RestoreDialog } from './backups.js';
import { applicationsOf, Header } from './header.js';
import { isConflict, isWritable, linkTo, nameOf, parentOf, send } from './place.js';

/** @import {View} from '../../lib/types.js' */
/** @import {BrowserProps} from './actions.js' */
/** @import {Entry, Place} from './place.js' */
/** @typedef {import('../stacks/encoding.js').Decoded & {bytes: Uint8Array, version: ?string}} Content */

await loadStyles('/pages/stacks.css');

const EDIT_LIMIT = 2 ** 20;
const PICTURE_LIMIT = 16 * 2 ** 20;
/** Raster formats only: SVG is shown as text. */
const PICTURE = /\.(png|jpe?g|gif|webp)$/i;

/** @type {(place: Place, signal: AbortSignal) => Promise<Content>} */
async function read(place, signal) {
  const response = await send('GET', place, '/content', { query: { edit: isWritable(place) }, signal });
  const bytes = new Uint8Array(await response.arrayBuffer());
  return { ...decode(bytes), bytes, version: response.headers.get('bramble-file-version') };
}

/** @type {(props: import('../stacks/code.js').CodeProps) => View} */
function Text(props) {
  const module = useModule(() => import('../stacks/code.js'));
  return html`<div class="card file-editor">
    <${Resource} of=${module}>${({ CodeEditor }) => html`<${CodeEditor} ...${props} />`}<//>
  </div>`;
}

/** @type {(props: {place: Place}) => View} */
function Picture({ place }) {
  const picture = useResource(async (signal) => {
    const response = await send('GET', place, '/content', { signal });
    return toBase64(new Uint8Array(await response.arrayBuffer()));
  });
  // Browsers detect the actual raster format.
  return html`<${Resource} of=${picture}>${(data) => html`
    <img class="file-picture" alt="Preview of ${nameOf(place)}" src="data:image/png;base64,${data}" />`}<//>`;
}

/** @type {(props: {place: Place, entry: Entry}) => View} */
function NotText({ place, entry }) {
  if (entry.Kind !== 'file') return html`<${Card}><${Empty} title="Sockets, pipes and devices cannot be opened" /><//>`;
  if (PICTURE.test(place.path) && entry.Size <= PICTURE_LIMIT) return html`<${Picture} place=${place} />`;
  return html`<${Card}><${Empty} icon="file" title=${entry.Size > EDIT_LIMIT ? 'Too large to edit' : 'Not a text file'}
    actions=${html`<${Button} icon="download" onClick=${() => downloadEntry(place, entry)}>Download<//>`}>
    The editor opens text files of up to 1 MiB.
  <//><//>`;
}

/**
 * Replaces only the version that it shows.
 * @type {(props: {place: Place, mine: Uint8Array, onReplace: (version: ?string) => unknown,
 *   onDiscard: (current: Content) => void, onClose: () => void}) => View}
 */
function ConflictDialog({ place, mine, onReplace, onDiscard, onClose }) {
  const current = useResource((signal) => read(place, signal).catch((error) => {
    if (error.status !== 404) throw error;
    return null;
  }));
  const { data } = current;
  /** @type {(action: () => unknown) => () => void} */
  const closing = (action) => () => {
    onClose();
    action();
  };
  const actions = html`
    <${Button} onClick=${() => saveFile(mine.slice(), nameOf(place))}>Download mine<//>
    ${data && html`<${Button} onClick=${closing(() => onDiscard(data))}>Discard mine<//>`}
    <${Button} kind="danger" disabled=${data === undefined}
      onClick=${closing(() => onReplace(data?.version ?? null))}>Save mine anyway<//>`;
  return html`<${Dialog} wide title="The file changed while you edited it" actions=${actions} onClose=${onClose}>
    <${Resource} of=${current}>${() => html`
      <p>Your version is not saved yet. ${data ? 'The file now contains:' : 'The file was deleted or renamed.'}</p>
      ${data && html`<${Text} path="the current ${nameOf(place)}" text=${data.text} />`}`}<//>
  <//>`;
}

/** @type {(props: {place: Place, warnings: string[], trash?: string}) => View} */
function Saved({ place, warnings, trash }) {
  const buttons = applicationsOf(place).map(({ name, restart }) => html`
    <${Button} small icon="rotate-cw" onClick=${restart}>Restart ${name}<//>`);
  return html`<div role="status"><${Notice} tone="good" title="Saved" actions=${buttons.length > 0 && buttons}>
    ${warnings.map(errorText).join(' ') || (buttons.length > 0 && 'It may take effect only after a restart.')}
    ${undoAdvice(trash)}
  <//></div>`;
}

/** @type {(props: BrowserProps) => View} */
export function FilePage({ place, listing: { Entry: entry, IsSingleFile }, open, reload }) {
  const isSmall = entry.Kind === 'file' && entry.Size <= EDIT_LIMIT;
  const loaded = useResource(async (signal) => (isSmall ? read(place, signal) : null));
  // The first edit pins its base, so that a reload after an outage cannot hide a concurrent change.
  const [edit, setEdit] = useState(
    /** @type {?{base: Content, text: string, warnings?: string[], trash?: string}} */ (null),
  );
  const base = edit?.base ?? loaded.data;
  const text = edit?.text ?? base?.text ?? '';
  const isText = base && base.encoding !== 'binary';
  const isDirty = Boolean(isText) && text !== base?.text;
  useLeaveGuard(isDirty);
  const save = useAction(async (/** @type {?string | undefined} */ version) => {
    if (!base) return;
    const bytes = encodeLike(text, base.bytes);
    if (bytes.length > EDIT_LIMIT) throw new Error('the editor saves up to 1 MiB: upload a larger file instead');
    try {
      const saved = await (await send('PUT', place, '/content', { query: { version }, file: bytes.slice() })).json();
      const next = { ...base, text, bytes, version: saved.Version };
      setEdit((latest) => ({ base: next, text: latest?.text ?? text, warnings: saved.Warnings, trash: saved.Trash }));
      reload();
    } catch (error) {
      if (!isConflict(error)) throw error;
      const onDiscard = (current) => setEdit({ base: current, text: current.text });
      open(ConflictDialog, { place, mine: bytes, onReplace: save.run, onDiscard });
    }
  });
  const onGone = IsSingleFile || isDirty ? undefined : () => navigate(linkTo(parentOf(place)), { replace: true });
  const target = { place, entry, reload, onGone };
  const onChange = base && isWritable(place) ? (typed) => setEdit({ base, text: typed }) : undefined;
  const failures = conditionsOf(({ name }) => place.volume.Services.includes(name)).filter((it) => it.task);
  return html`
    <${Header} place=${place}>
      ${place.source
        ? place.volume.IsAvailable && html`<${Button} kind="primary" icon="archive-restore"
            onClick=${() => open(RestoreDialog, target)}>Restore<//>`
        : isText && !place.trash && html`<${Button} kind="primary" icon="check" disabled=${!isDirty} busy=${save.isBusy}
            onClick=${() => save.run(base.version)}>Save<//>`}
      <${Menu} label="Actions for ${nameOf(place)}" items=${menuOf(target, open)} />
    <//>
    ${save.error && html`<${Notice} tone="bad" title="The file was not saved">${save.error}<//>`}
    ${edit?.warnings && !isDirty && html`<${Saved} place=${place} warnings=${edit.warnings} trash=${edit.trash} />`}
    ${isText
      ? html`<${Text} path=${nameOf(place)} text=${text} onChange=${onChange} />`
      : html`<${Resource} of=${loaded}>${() => html`<${NotText} place=${place} entry=${entry} />`}<//>`}
    <p class="muted small">
      ${describe(entry)} · owner ${entry.UID}:${entry.GID} · mode ${entry.Mode.toString(8)}
      ${isText && ` · ${base.encoding === 'legacy' ? 'not UTF-8, read as Windows-1252' : base.encoding}`}
    </p>
    <${Problems} detailed problems=${failures} except="edit_files" />`;
}
