// The stored revisions of a stack.

import { mayChange } from '../../lib/access.js';
import { get, url } from '../../lib/api.js';
import { capitalize, imageName, shortId } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { Ago, Button, Card, Dialog, Empty, Facts, html, Resource, Table, Tag } from '../../ui.js';
import { useResource, useState } from '../../ui.js';
import { describeEdit } from './changes.js';
import { fromSources } from './draft.js';
import { revisionOf } from './progress.js';
import { Workspace } from './workspace.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('../../lib/api-types.js').Revision} Revision
 */

/**
 * @param {{name: string, onRollBack: (revision: number) => Promise<void>}} props
 * @returns {View}
 */
export function History({ name, onRollBack }) {
  const current = revisionOf(name);
  const history = useResource((signal) => get(url`/bramble/stacks/${name}/history`, { signal }), [current]);
  const stored = mayChange() ? history.data : undefined;
  const edits = useResource((signal) => loadEdits(name, stored ?? [], signal), [stored]).data;
  /** @type {(row: Revision) => string} */
  const change = (row) => summarize(row, history.data.find((it) => it.Revision === row.Revision - 1))
    || edits?.get(row.Revision) || 'Changed settings or files';
  const [viewed, setViewed] = useState(0);
  /** @type {(row: Revision) => View} */
  const actions = ({ Revision: revision, Size }) => Size > 0 && html`
    ${revision !== current
      && html`<${Button} changes small icon="undo-2" onClick=${() => onRollBack(revision)}>Roll back<//>`}
    <${Button} small onClick=${() => setViewed(revision)}>View<//>`;
  /** @type {(row: Revision) => View} */
  const title = (row) => html`<span class="strong">Revision ${row.Revision} </span>
    ${row.Revision === current && html`<${Tag}>current<//>`}`;
  const columns = [
    { title: 'Revision', cell: title },
    { title: 'Deployed', cell: (row) => html`<${Ago} time=${row.CreatedAt} />` },
    { title: 'Change', cell: change },
    { title: 'Outcome', cell: (row) => [capitalize(row.Outcome ?? 'unknown'), row.Error].filter(Boolean).join(': ') },
    { title: 'Actions', actions: true, cell: actions },
  ];
  const empty = html`<${Empty} icon="history" title="No revisions">
    The history starts when you deploy this stack from the dashboard or with <code>bramble stack deploy</code>.
  <//>`;
  return html`
    <${Card} flush title="Revisions" description="The cluster keeps the last ten.">
      <${Resource} of=${history}>${(rows) => html`<${Table} label="Revisions" rows=${[...rows].reverse()}
        rowKey=${(row) => row.Revision} columns=${columns} empty=${empty} />`}<//>
    <//>
    ${viewed > 0 && html`<${RevisionDialog} name=${name} revision=${viewed} onClose=${() => setViewed(0)} />`}`;
}

/**
 * @param {{name: string, revision: number, onClose: () => void}} props
 * @returns {View}
 */
export function RevisionDialog({ name, revision, onClose }) {
  const [path, setPath] = useState('');
  const files = useResource(
    async (signal) => fromSources(await get(url`/bramble/stacks/${name}/export`, { query: { revision }, signal })),
    [revision],
  );
  const edit = html`<${Button} changes icon="pencil" href=${`${href('stacks', name, 'edit')}?revision=${revision}`}>
    Edit from this revision
  <//>`;
  return html`<${Dialog} wide title=${`Revision ${revision} of ${name}`} onClose=${onClose} actions=${edit}>
    <${Resource} of=${files}>${(draft) => {
      const facts = [
        ...Object.entries(draft.environment),
        ['Profiles', draft.profiles.join(', ')],
        ['Not stored', draft.omitted.join(', ')],
      ].filter(([, value]) => value);
      return html`
        <${Workspace} draft=${draft} path=${path} onSelect=${setPath} />
        ${facts.length > 0 && html`<${Facts} items=${facts} />`}`;
    }}<//>
  <//>`;
}

/**
 * @param {string} name
 * @param {Revision[]} revisions Oldest first.
 * @param {AbortSignal} signal
 * @returns {Promise<Map<number, string>>} What each revision changed in the stack's files.
 */
async function loadEdits(name, revisions, signal) {
  const edits = new Map();
  let previous;
  for (const { Revision: revision, Size } of revisions) {
    const options = { query: { revision }, signal };
    const draft = Size > 0 && fromSources(await get(url`/bramble/stacks/${name}/export`, options));
    if (previous && draft) edits.set(revision, describeEdit(previous, draft));
    previous = draft;
  }
  return edits;
}

/**
 * @param {Revision} revision
 * @param {Revision} [previous]
 * @returns {string}
 */
function summarize({ Revision: number, Restores, Size, Images }, previous) {
  if (Size === 0) return 'Too large to store';
  if (Restores) return `Rollback to revision ${Restores}`;
  if (!previous?.Size) return number === 1 ? 'First deployment' : 'Deployment';
  const changes = Object.keys({ ...previous.Images, ...Images }).flatMap((service) => {
    const [before, after] = [previous.Images[service], Images[service]];
    if (before === after) return [];
    if (!before || !after) return `${after ? 'Added' : 'Removed'} ${service}`;
    const digest = imageName(before) === imageName(after) && after.split('@')[1];
    return `Updated ${service} to ${imageName(after)}${digest ? ` (${shortId(digest)})` : ''}`;
  });
  return changes.join(' · ');
}
