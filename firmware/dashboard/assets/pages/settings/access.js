// The admin password and the browsers that are signed in.

import { ApiError, del, get, request, url } from '../../lib/api.js';
import { signOut } from '../../lib/session.js';
import {
  Ago, Button, Card, Checkbox, confirm, FormDialog, html, Icon, Resource, Table, Tag, TextField, toast, useResource,
  useState,
} from '../../ui.js';
import { Credentials } from './credentials.js';
import { date, DialogButton, useFields } from './editing.js';

/** @import {View} from '../../lib/types.js' */
/** @import {Credential} from './credentials.js' */
/** @import {EditorProps} from './editing.js' */

const POLL_INTERVAL = 10_000;
const MOBILE_SYSTEMS = ['Android', 'iPhone', 'iPad'];

/** @type {() => View} */
export function Access() {
  const resource = useResource(
    (signal) => Promise.all([get('/bramble/accesses', { signal }), get('/dashboard/session', { signal })]),
    [],
    { interval: POLL_INTERVAL },
  );
  return html`
    <${Card} title="Admin password" description="It signs in to this dashboard and gives full control of every node.">
      <${DialogButton} dialog=${PasswordDialog} icon="key-round" onSaved=${resource.reload}>Change password<//>
    <//>
    <${Resource} of=${resource}>${([all, own]) => html`
      <${Sessions} sessions=${all.filter((it) => it.session && !it.has_expired)} ownId=${own.id}
        onSaved=${resource.reload} />
      <${Credentials} credentials=${all.filter((it) => !it.session)} port=${own.api_port}
        onSaved=${resource.reload} />`}
    <//>`;
}

/** @type {(props: EditorProps) => View} */
function PasswordDialog({ onSaved, onClose }) {
  const [values, bind] = useFields({ password: '', new: '', again: '' });
  const [signsOutOthers, setSignsOutOthers] = useState(true);
  /** @type {() => Promise<void>} */
  const change = async () => {
    const form = new URLSearchParams({ ...values, 'sign-out-others': String(signsOutOthers) });
    await request('/dashboard/password', { method: 'POST', file: form });
    toast('The password was changed.');
    onSaved();
  };
  const newPassword = { type: 'password', required: true, minlength: 8, autocomplete: 'new-password' };
  return html`<${FormDialog} title="Change the admin password" submit="Change password" onSubmit=${change}
    onClose=${onClose}>
    <${TextField} label="Current password" type="password" required autocomplete="current-password"
      ...${bind('password')} />
    <${TextField} label="New password" hint="At least 8 characters." ...${newPassword} ...${bind('new')} />
    <${TextField} label="Confirm new password" ...${newPassword} ...${bind('again')} />
    <${Checkbox} label="Sign out all other browsers" checked=${signsOutOthers} onChange=${setSignsOutOthers}
      hint="Client credentials stay valid until you revoke them." />
    <p class="muted small">
      A node with a plain-text password in <code>bramble.toml</code> resets the password when it starts.${' '}
      Check any SD cards that you have prepared but not used yet.
    </p>
  <//>`;
}

/** Such as "Firefox on Android". @type {(credential: Credential) => string} */
const browserName = ({ session }) =>
  [session?.browser ?? 'Unknown browser', session?.system].filter(Boolean).join(' on ');

/** @type {(sessions: Credential[]) => Promise<void>} */
async function revokeSessions(sessions) {
  for (const { id } of sessions) {
    await del(url`/bramble/accesses/${id}`).catch((error) => {
      // That browser has already signed out.
      if (!(error instanceof ApiError && error.status === 404)) throw error;
    });
  }
}

/** @type {(props: {sessions: Credential[], ownId: string, onSaved: () => unknown}) => View} */
function Sessions({ sessions, ownId, onSaved }) {
  const others = sessions.filter(({ id }) => id !== ownId).sort((a, b) => b.created_at.localeCompare(a.created_at));
  /** @type {(selected: Credential[]) => Promise<boolean>} */
  const end = (selected) => confirm({
    title: `Sign out ${selected.length === 1 ? browserName(selected[0]) : `${selected.length} browsers`}?`,
    message: 'Open terminals and downloads end at once. Signing in again needs the admin password.',
    losses: selected.map((it) => `The session of ${browserName(it)}, signed in on ${date(it.created_at)}`),
    action: 'Sign out',
    run: () => revokeSessions(selected).finally(onSaved),
  });
  const columns = [
    {
      title: 'Browser',
      cell: (it) => html`<div class="row">
        <${Icon} name=${MOBILE_SYSTEMS.includes(it.session.system) ? 'smartphone' : 'monitor'} />
        <span class="strong">${browserName(it)}</span>
        ${it.id === ownId && html`<${Tag}>This browser<//>`}
      </div>`,
    },
    { title: 'Address', cell: (it) => it.session.address ?? 'Unknown' },
    { title: 'Signed in', cell: (it) => html`<${Ago} time=${it.created_at} />` },
    { title: 'Expires', wide: true, cell: (it) => date(it.expires_at) },
    {
      title: 'Actions',
      actions: true,
      cell: (it) => html`<${Button} changes small
        onClick=${() => (it.id === ownId ? signOut() : end([it]))}>Sign out<//>`,
    },
  ];
  return html`<${Card} flush title="Sessions" description="A browser stays signed in for 30 days."
    actions=${others.length > 1 && html`<${Button} changes onClick=${() => end(others)}>Sign out all others<//>`}>
    <${Table} label="Sessions" rows=${[...sessions.filter(({ id }) => id === ownId), ...others]}
      rowKey=${({ id }) => id} columns=${columns} />
  <//>`;
}
