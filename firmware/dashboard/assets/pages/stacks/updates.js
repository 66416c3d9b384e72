// The available updates of one stack. Registries and stores are contacted only when the list is opened.

import { get } from '../../lib/api.js';
import { imageName, sentence } from '../../lib/format.js';
import { Badge, Button, Card, html, Resource, Table, useResource, useState } from '../../ui.js';
import { STATES } from './updates/all.js';
import { CheckpointCard } from './updates/checkpoint.js';
import { UpdateDialog } from './updates/dialog.js';
import { UnattendedCard } from './updates/unattended.js';
import { VersionDialog, VersionNotice } from './updates/version.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('./updates/dialog.js').Selection} Selection
 * @typedef {import('../../lib/api-types.js').AvailableUpdate} Row
 */

/** The tab of one stack. A new `epoch` reloads it. @type {(props: {name: string, epoch: string}) => View} */
export function Updates({ name, epoch }) {
  const [edits, setEdits] = useState(0);
  return html`
    <${UpdateList} name=${name} epoch=${`${epoch} ${edits}`} />
    <${CheckpointCard} name=${name} epoch=${epoch} />
    <${UnattendedCard} name=${name} onChange=${() => setEdits(edits + 1)} />`;
}

/** @type {(row: Row) => View} */
function state({ State, NewerTag, MajorTag, Notes }) {
  const notes = State === 'unknown' ? ['The registry is unreachable, denies access or lacks the tag', ...Notes] : Notes;
  return html`<div>
    <${Badge} ...${STATES[State === 'current' && (NewerTag || MajorTag) ? 'outdated' : State]} />
    ${notes.map((note) => html`<p class="small muted">${sentence(note)}</p>`)}
  </div>`;
}

/** @type {(props: {name: string, epoch: string}) => View} */
function UpdateList({ name, epoch }) {
  const query = { stack: name };
  const updates = useResource((signal) => get('/bramble/stack-updates', { signal, query }), [name, epoch]);
  const [selection, select] = useState(/** @type {Selection | null} */ (null));
  const [reviewed, review] = useState(/** @type {import('./updates/version.js').Update | null} */ (null));
  const version = updates.data?.find((row) => row.AppVersion != null)?.AppVersion;
  /** @type {(rows: Row[], tagOf: (row: Row) => ?string) => void} */
  const choose = (rows, tagOf) => select({
    name: rows[0].Stack,
    target: {
      Services: rows.map((row) => row.Service),
      Tags: Object.fromEntries(rows.filter(tagOf).map((row) => [row.Service, tagOf(row) ?? ''])),
    },
    isMajor: rows.some((row) => row.MajorTag && row.MajorTag === tagOf(row)),
  });
  /** @type {(row: Row, tag: ?string, label: string) => View} */
  const button = (row, tag, label) =>
    html`<${Button} changes small onClick=${() => choose([row], () => tag)}>${label}<//>`;
  /** @type {(row: Row) => View} */
  const buttons = (row) => html`<div class="row">
    ${row.State === 'outdated' && button(row, null, 'Update')}
    ${row.NewerTag && button(row, row.NewerTag, `Update to ${row.NewerTag}`)}
    ${row.MajorTag && button(row, row.MajorTag, `Major version ${row.MajorTag}`)}
  </div>`;
  const columns = [
    { title: 'Service', cell: (row) => html`<span class="strong">${row.Service}</span>` },
    { title: 'Image', cell: (row) => html`<span class="mono">${imageName(row.Image)}</span>` },
    { title: 'State', cell: state },
    { title: 'Install', cell: buttons },
  ];
  const due = updates.data?.filter((row) => row.State === 'outdated' || (row.State === 'current' && row.NewerTag));
  const actions = html`
    <${Button} small icon="refresh-cw" busy=${updates.isLoading} onClick=${updates.reload}>Check again<//>
    ${due?.length > 1 && html`<${Button} changes small kind="primary"
      onClick=${() => choose(due, (row) => row.NewerTag)}>Update all<//>`}`;
  return html`
    ${version != null && html`<${VersionNotice} ...${{ name, version }} onReview=${review} />`}
    <${Card} flush title="Image updates" actions=${actions}
      description="New images for the running tags, and newer tags of the same shape.">
      <${Resource} of=${updates}>${(rows) => html`
        <${Table} label="Images" rows=${rows} rowKey=${(row) => row.Service} columns=${columns} />`}<//>
    <//>
    ${reviewed && html`<${VersionDialog} update=${reviewed} onClose=${() => review(null)} />`}
    ${selection && html`<${UpdateDialog} ...${selection} onClose=${() => select(null)} />`}`;
}
