// Lists, adds and removes the stores of the catalogue.

import { del, get, post, url } from '../../lib/api.js';
import { href } from '../../lib/router.js';
import { Button, Card, confirm, FormDialog, html, PageHeader, Resource, Table, TextField } from '../../ui.js';
import { useResource, useState } from '../../ui.js';
import { StoreLink } from './text.js';

/** @import {View} from '../../lib/types.js' */
/** @typedef {import('../../lib/api-types.js').Source} Source */

/** @type {(source: Source) => View} */
export const SourceCredit = ({ Name, Title, Website, Maintainer, License }) => html`
  <${StoreLink} address=${Website}>${Title || Name}<//>
  <p class="muted small">${[Maintainer && `By ${Maintainer}`, License].filter(Boolean).join(' · ')}</p>`;

/** @type {(props: {onChange: () => void}) => View} */
export function Sources({ onChange }) {
  const sources = useResource((signal) => get('/bramble/app-sources', { signal }));
  const [isAdding, setAdding] = useState(false);
  /** @type {() => Promise<void>} */
  const reload = () => {
    onChange();
    return sources.reload();
  };
  /** @type {(name: string) => Promise<boolean>} */
  const remove = (name) => confirm({
    title: `Remove ${name}?`,
    message: 'Applications that you installed from it keep running, but are no longer offered its new versions.',
    action: 'Remove source',
    run: () => del(url`/bramble/app-sources/${name}`).then(reload),
  });
  const columns = [
    { title: 'Name', cell: ({ Name }) => html`<strong>${Name}</strong>` },
    { title: 'Store', cell: SourceCredit },
    { title: 'Address', cell: (it) => html`<span class="mono">${it.URL}</span>` },
    { title: 'Actions', actions: true, cell: ({ Name }) => html`
      <${Button} changes kind="ghost" icon="trash-2" label="Remove ${Name}" onClick=${() => remove(Name)} />` },
  ];
  return html`
    <${PageHeader} title="Sources" parents=${[{ label: 'Apps', href: href('apps') }]}
      subtitle="Stores in the CasaOS format. Bramble does not review their entries.">
      <${Button} changes kind="primary" icon="plus" onClick=${() => setAdding(true)}>Add source<//>
    <//>
    <${Card} flush><${Resource} of=${sources}>${(rows) => html`
      <${Table} label="Sources" rows=${rows} rowKey=${(it) => it.Name} columns=${columns} empty="No sources" />`}<//>
    <//>
    ${isAdding && html`<${AddDialog} onAdded=${reload} onClose=${() => setAdding(false)} />`}`;
}

/** @type {(props: {onAdded: () => Promise<void>, onClose: () => void}) => View} */
function AddDialog({ onAdded, onClose }) {
  const [name, setName] = useState('');
  const [address, setAddress] = useState('');
  return html`<${FormDialog} title="Add a source" submit="Add" onClose=${onClose}
    onSubmit=${() => post('/bramble/app-sources', { Name: name.trim(), URL: address.trim() }).then(onAdded)}>
    <p>Add only a store that you trust: it chooses the images that your nodes run.</p>
    <${TextField} label="Name" required value=${name} onInput=${setName} />
    <${TextField} label="Address" inputmode="url" placeholder="https://store.example.org/index.json" value=${address}
      onInput=${setAddress} hint="Leave it empty to bring back the default source casaos or bigbear." />
  <//>`;
}
