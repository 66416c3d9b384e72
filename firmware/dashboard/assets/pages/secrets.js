// The Secrets page: secrets and configs. The API never returns the content of a secret.

import { del, get, url } from '../lib/api.js';
import { count, matches } from '../lib/format.js';
import { hasStack } from '../lib/live.js';
import { href } from '../lib/router.js';
import {
  Ago, Button, Card, confirm, Empty, html, Menu, PageHeader, Resource, SearchField, Table, Tabs, Tag, useResource,
  useState,
} from '../ui.js';
import { ConfigDialog, EditDialog } from './secrets/dialogs.js';
import { Users } from './storage/cells.js';

/**
 * @typedef {import('../lib/types.js').View} View
 * @typedef {import('./secrets/dialogs.js').Kind} Kind
 * @typedef {import('./secrets/dialogs.js').Entry} Entry
 */

const INTERVAL = 30_000;
const PURPOSES = {
  secret: 'A secret gives a password or key to a service as a file, without putting it in the Compose file.',
  config: 'A config gives a service the same file on whichever node it runs.',
};

/** @type {(kind: Kind, signal: AbortSignal) => Promise<Entry[]>} */
async function load(kind, signal) {
  const [entries, services] = await Promise.all([`/${kind}s`, '/services'].map((path) => get(path, { signal })));
  const field = kind === 'secret' ? 'Secret' : 'Config';
  const described = entries.map((entry) => {
    const users = services.filter(({ Spec }) =>
      Spec.TaskTemplate.ContainerSpec[`${field}s`]?.some((reference) => reference[`${field}ID`] === entry.ID));
    const { 'com.docker.stack.namespace': stack, 'bramble.managed': manager } = entry.Spec.Labels;
    return { ...entry, stack, manager, users: users.map(({ Spec }) => Spec.Name).sort() };
  });
  return described.sort((one, other) => one.Spec.Name.localeCompare(other.Spec.Name));
}

/** @type {(kind: Kind, entry: Entry) => Promise<boolean>} */
const remove = (kind, { ID, Spec }) => confirm({
  title: `Remove ${Spec.Name}?`,
  losses: [`The content of the ${kind} ${Spec.Name}`],
  action: `Remove ${kind}`,
  run: () => del(url`/${kind}s/${ID}`),
});

/** @type {(entry: Entry) => View} */
function owner({ manager, stack }) {
  if (manager) return html`<${Tag}>Managed by ${manager}<//>`;
  if (!stack) return html`<span class="muted">None</span>`;
  return hasStack(stack) ? html`<a href=${href('stacks', stack)}>${stack}</a>` : stack;
}

/** @type {(props: {kind: Kind, entries: Entry[], open: Function, reload: () => unknown}) => View} */
function EntryList({ kind, entries, open, reload }) {
  const [search, setSearch] = useState('');
  /** @type {(entry: Entry) => View} */
  const menu = (entry) => !entry.manager && html`<${Menu} label="Actions for ${entry.Spec.Name}" items=${[
    kind === 'config'
      && { label: 'View', icon: 'eye', reads: true, onSelect: () => open({ dialog: ConfigDialog, entry }) },
    { label: 'Update', icon: 'pencil', onSelect: () => open({ dialog: EditDialog, entry }) },
    {
      label: entry.users.length > 0 ? 'Remove (in use)' : 'Remove',
      icon: 'trash-2',
      danger: true,
      disabled: entry.users.length > 0,
      onSelect: () => remove(kind, entry).finally(reload),
    },
  ]} />`;
  const columns = [
    {
      title: 'Name',
      cell: ({ Spec }) => html`<span class="strong">${Spec.Name}</span>`,
      sort: ({ Spec }) => Spec.Name,
    },
    { title: 'Stack', cell: owner },
    { title: 'Used by', cell: (entry) => html`<${Users} names=${entry.users} />` },
    { title: 'Updated', cell: (entry) => html`<${Ago} time=${entry.UpdatedAt} />`, sort: (entry) => entry.UpdatedAt },
    { title: 'Actions', actions: true, cell: menu },
  ];
  const rows = entries.filter((entry) => matches(search, entry.Spec.Name, ...entry.users));
  const empty = html`<${Empty} icon=${kind === 'secret' ? 'key-round' : 'file-text'}
    title=${search ? `No matching ${kind}s` : `No ${kind}s yet`}>${PURPOSES[kind]}<//>`;
  return html`<${Card} title=${count(entries.length, kind)} flush
    actions=${html`<${SearchField} label="Search ${kind}s" value=${search} onInput=${setSearch} />`}>
    <${Table} label="List of ${kind}s" rows=${rows} rowKey=${(entry) => entry.ID} columns=${columns} empty=${empty} />
  <//>`;
}

/** @type {(props: import('../lib/router.js').PageProps) => View} */
export default function SecretsPage({ path }) {
  const kind = path[0] === 'configs' ? 'config' : 'secret';
  const resource = useResource((signal) => load(kind, signal), [kind], { interval: INTERVAL });
  const [shown, setShown] = useState(/** @type {?{dialog: Function, entry?: Entry}} */ (null));
  const close = () => {
    setShown(null);
    resource.reload();
  };
  return html`
    <${PageHeader} title="Secrets" subtitle="Passwords, keys and configuration files for your services">
      <${Button} changes kind="primary" icon="plus" onClick=${() => setShown({ dialog: EditDialog })}>New ${kind}<//>
    <//>
    <${Tabs} label="Secrets and configs" current=${kind} tabs=${[
      { id: 'secret', label: 'Secrets', href: '#/secrets' },
      { id: 'config', label: 'Configs', href: '#/secrets/configs' },
    ]} />
    <${Resource} of=${resource}>${(entries) => html`
      <${EntryList} kind=${kind} entries=${entries} open=${setShown} reload=${resource.reload} />`}
    <//>
    ${shown && html`<${shown.dialog} kind=${kind} entry=${shown.entry} onClose=${close} />`}`;
}
