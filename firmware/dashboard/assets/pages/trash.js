// The Trash page, and the files of one of its items: `#/trash/NODE:ITEM?path=PATH`.

import { isReadOnly } from '../lib/access.js';
import { get } from '../lib/api.js';
import { bytes, capitalize, sentence } from '../lib/format.js';
import {
  Ago, Button, Card, Empty, html, Notice, PageHeader, Resource, Table, useResource, useState,
} from '../ui.js';
import { childOf, linkTo, TRASH_TRAIL } from './files/place.js';
import { Browser } from './files.js';
import { Operations, useOperations } from './stacks/operations.js';
import { volumeKey } from './storage/model.js';
import { confirmDeletion, RestoreDialog } from './trash/actions.js';
import { describeItem, rootOf } from './trash/model.js';

/** @import {Resource as Loaded} from '../lib/hooks.js' */
/** @import {View} from '../lib/types.js' */
/** @import {Entry, Listing} from './trash/model.js' */

const POLL_INTERVAL = 15_000;
const PARENTS = TRASH_TRAIL.slice(0, -1);

/** @type {(props: {entry: Entry}) => View} */
function Contents({ entry }) {
  return html`
    ${entry.Items.map((item) => html`<div>
      <a class="strong" href=${linkTo(childOf(rootOf(entry, item), item.Path ?? ''))}>${describeItem(item)}</a>
      ${item.KeptIn && html`<p class="muted small">Kept in ${item.KeptIn}, which outlives this entry</p>`}
    </div>`)}
    ${entry.Missing.map((volume) => html`<div class="muted">${volume} (unreachable)</div>`)}`;
}

/** @type {(props: {entries: Entry[], onRestore: (entry: Entry) => void, reload: () => unknown}) => View} */
function EntryTable({ entries, onRestore, reload }) {
  /** @type {(entry: Entry) => View} */
  const buttons = (entry) => html`<div class="row">
    <${Button} changes small onClick=${() => onRestore(entry)}>Restore<//>
    <${Button} changes small onClick=${() => confirmDeletion('Delete this entry?', [entry], reload)}>Delete<//>
  </div>`;
  /** @type {import('../ui/layout.js').Column<Entry>[]} */
  const columns = [
    { title: 'Contents', cell: (entry) => html`<${Contents} entry=${entry} />` },
    { title: 'ID', wide: true, cell: (entry) => html`<code>${entry.ID}</code>` },
    { title: 'Application', cell: (entry) => entry.Applications.join(', ') || 'None' },
    { title: 'Cause', cell: (entry) => capitalize(entry.Cause.replaceAll('-', ' ')) },
    { title: 'Created', cell: (entry) => html`<${Ago} time=${entry.CreatedAt} />` },
    { title: 'Expires', cell: (entry) => (entry.ExpiresAt ? html`<${Ago} time=${entry.ExpiresAt} />` : 'Never') },
    {
      title: 'Size',
      align: 'end',
      cell: (entry) => (entry.Bytes === null ? 'Not measured' : bytes(entry.Bytes)),
      sort: (entry) => entry.Bytes ?? -1,
    },
    { title: 'Actions', actions: true, cell: buttons },
  ];
  const empty = html`<${Empty} icon="trash-2" title="No entries">Replaced and deleted data stays here for a week.<//>`;
  return html`<${Table} label="Trash" rows=${entries} rowKey=${(entry) => entry.ID} columns=${columns}
    empty=${empty} />`;
}

/** @type {(props: {listing: Loaded<Listing>}) => View} */
function EntryList({ listing }) {
  const { data, reload } = listing;
  const entries = data?.Entries ?? [];
  const [chosen, setChosen] = useState(/** @type {?Entry} */ (null));
  const [started, setStarted] = useState('');
  const operations = useOperations(({ ID, Kind }) => ID === started || Kind === 'restore' || Kind === 'uninstall', reload);
  return html`
    <${PageHeader} title="Trash" parents=${PARENTS} subtitle="Data that was replaced or deleted">
      <${Button} changes icon="trash-2" disabled=${entries.length === 0}
        onClick=${() => confirmDeletion('Empty the trash?', entries, reload)}>Empty trash<//>
    <//>
    <${Operations} operations=${operations} />
    <${Resource} of=${listing}>${({ Warnings }) => html`
      ${Warnings.length > 0 && html`<${Notice} tone="warning" title="Some entries may be missing from this page">
        ${Warnings.map(sentence).join(' ')}
      <//>`}
      <${Card} flush><${EntryTable} entries=${entries} onRestore=${setChosen} reload=${reload} /><//>`}
    <//>
    ${chosen && html`<${RestoreDialog} entry=${chosen} onStart=${setStarted} reload=${reload}
      onClose=${() => setChosen(null)} />`}`;
}

/** @type {(props: import('../lib/router.js').PageProps) => View} */
function Trash({ path: [key], query }) {
  /** @type {Loaded<Listing>} */
  const listing = useResource((signal) => get('/bramble/trash', { signal }), [], { interval: POLL_INTERVAL });
  if (!key) return html`<${EntryList} listing=${listing} />`;
  const roots = listing.data?.Entries.flatMap((entry) => entry.Items.map((item) => rootOf(entry, item)));
  const root = roots?.find(({ volume }) => volumeKey(volume) === key);
  if (root) {
    const place = childOf(root, query.get('path') ?? '');
    return html`<${Browser} key=${linkTo(place)} place=${place} />`;
  }
  return html`
    <${PageHeader} title="Files" parents=${TRASH_TRAIL} />
    <${Resource} of=${listing}>${() => html`<${Card}><${Empty} icon="trash-2" title="Entry not found">
      It was restored or deleted, or its node cannot be reached.
    <//><//>`}<//>`;
}

/** @type {(props: import('../lib/router.js').PageProps) => View} */
export default function TrashPage(props) {
  if (!isReadOnly()) return html`<${Trash} ...${props} />`;
  return html`
    <${PageHeader} title="Trash" parents=${PARENTS} />
    <${Card}><${Empty} icon="eye-off" title="The trash is hidden">Sign in with the admin password to see it.<//><//>`;
}
