// The cluster's logins to private registries. The node never returns a password.

import { del, get, request, url } from '../../lib/api.js';
import {
  Ago, Button, Card, confirm, Empty, FormDialog, html, Resource, Table, TextField, toast, useResource, useState,
} from '../../ui.js';
import { DialogButton, useFields } from './editing.js';

/** @import {View} from '../../lib/types.js' */
/** @import {EditorProps} from './editing.js' */
/** @typedef {import('../../lib/api-types.js').ListedLogin} Login */

const POLL_INTERVAL = 10_000;

/** @type {() => View} */
export function Registries() {
  const resource = useResource((signal) => get('/bramble/registries', { signal }), [], { interval: POLL_INTERVAL });
  const [edited, setEdited] = useState(/** @type {Login | null} */ (null));
  /** @type {(login: Login) => Promise<boolean>} */
  const remove = ({ Registry, Services }) => confirm({
    title: `Remove the login for ${Registry}?`,
    message: 'Services keep running, and downloaded images stay.',
    losses: [`Pulls and update checks of private images${Services.length ? ` for ${Services.join(', ')}` : ''}`],
    action: 'Remove',
    run: () => del(url`/bramble/registries/${Registry}`).finally(resource.reload),
  });
  const columns = [
    { title: 'Registry', cell: (it) => html`<span class="strong">${it.Registry}</span>` },
    { title: 'Username', cell: (it) => it.Username || 'Identity token' },
    { title: 'Used by', wide: true, cell: (it) => it.Services.join(', ') || 'No service' },
    { title: 'Updated', wide: true, cell: (it) => html`<${Ago} time=${it.UpdatedAt} />` },
    {
      title: 'Actions',
      actions: true,
      cell: (it) => html`<${Button} changes small onClick=${() => setEdited(it)}>Change<//>${' '}
        <${Button} changes small onClick=${() => remove(it)}>Remove<//>`,
    },
  ];
  const add = html`<${DialogButton} dialog=${LoginDialog} icon="plus" onSaved=${resource.reload}>Add login<//>`;
  const empty = html`<${Empty} icon="key-round" title="No registry logins">Add one to run private images.<//>`;
  return html`
    <${Resource} of=${resource}>${(logins) => html`
      <${Card} flush title="Registry logins" actions=${add}
        description="Every node uses these for pulls, builds and update checks. Each goes only to its own registry.">
        <${Table} label="Registry logins" rows=${logins} rowKey=${(it) => it.Registry} columns=${columns}
          empty=${empty} />
      <//>`}
    <//>
    ${edited && html`<${LoginDialog} login=${edited} onSaved=${resource.reload} onClose=${() => setEdited(null)} />`}`;
}

/** @type {(props: EditorProps & {login?: Login}) => View} */
function LoginDialog({ login, onSaved, onClose }) {
  const [values, bind] = useFields({ registry: login?.Registry ?? '', username: login?.Username ?? '', password: '' });
  /** @type {() => Promise<void>} */
  const save = async () => {
    const body = { serveraddress: values.registry.trim(), username: values.username.trim(), password: values.password };
    await request('/bramble/registries', { method: 'POST', body });
    toast('The login was stored.');
    onSaved();
  };
  return html`<${FormDialog} title=${login ? `Change the login for ${login.Registry}` : 'Add a registry login'}
    submit="Check and save" onSubmit=${save} onClose=${onClose}>
    ${!login && html`<${TextField} label="Registry" required placeholder="ghcr.io" ...${bind('registry')}
      hint="Docker Hub is docker.io. This replaces any login for the same registry." />`}
    <${TextField} label="Username" required autocomplete="off" ...${bind('username')} />
    <${TextField} label="Password or access token" type="password" required autocomplete="new-password"
      hint="A read-only token is enough." ...${bind('password')} />
  <//>`;
}
