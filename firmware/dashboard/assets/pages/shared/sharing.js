// The switch that serves the shared folders to computers by SMB.

import { mayChange } from '../../lib/access.js';
import { del, get, put } from '../../lib/api.js';
import { href } from '../../lib/router.js';
import { reportingErrors } from '../../ui/toasts.js';
import { Button, Card, Checkbox, Code, Facts, FormDialog, html, TextField, useState } from '../../ui.js';

/** @import {SharedFolderList, SharingLogin} from '../../lib/api-types.js' */
/** @import {View} from '../../lib/types.js' */

const ROUTE = '/bramble/file-sharing';

/** @type {(props: {onChanged: (login: SharingLogin) => void, onClose: () => void}) => View} */
function PasswordDialog({ onChanged, onClose }) {
  const [password, setPassword] = useState('');
  return html`<${FormDialog} title="Change the password for computers" submit="Change"
    onSubmit=${() => put(ROUTE, { Password: password }).then(onChanged)} onClose=${onClose}>
    <${TextField} label="New password" type="password" autocomplete="new-password" required minlength="8"
      value=${password} onInput=${setPassword} hint="Computers that are connected must sign in again." />
  <//>`;
}

/**
 * @type {(props: {
 *   list: SharedFolderList, reload: () => unknown, open: (component: typeof PasswordDialog, props: object) => void,
 * }) => View}
 */
export function Sharing({ list, open, reload }) {
  const [login, setLogin] = useState(/** @type {SharingLogin | null} */ (null));
  const [requested, setRequested] = useState(/** @type {boolean | null} */ (null));
  const placed = list.SharedFolders.filter(({ Path }) => Path);
  const hosts = [...new Set(placed.flatMap(({ Address }) => (Address ? Address.split('/')[2] : [])))];
  /** @type {(isOn: boolean) => Promise<void>} */
  const toggle = async (isOn) => {
    setRequested(isOn);
    await reportingErrors(async () => setLogin(isOn ? await put(ROUTE, {}) : await del(ROUTE).then(() => null)));
    await reload();
    setRequested(null);
  };
  const waiting = placed.filter(({ Address }) => !Address).map(({ Name }) => Name);
  const password = html`<div class="row">
    ${login
      ? html`<${Code} text=${login.Password} />`
      : html`<${Button} changes small icon="eye" onClick=${() => get(ROUTE).then(setLogin)}>Show password<//>`}
    <${Button} changes small onClick=${() => open(PasswordDialog, { onChanged: setLogin })}>Change password<//>
  </div>`;
  return html`<${Card} title="Computers on your network">
    <${Checkbox} role="switch" label="Share with computers (SMB)" checked=${requested ?? list.IsSharing}
      disabled=${!mayChange() || requested !== null || (placed.length === 0 && !list.IsSharing)} onChange=${toggle}
      hint=${placed.length === 0
        ? 'First choose where a shared folder is stored.'
        : 'Anyone with the password can read, change and delete these files. Files that they delete skip the trash.'} />
    ${list.IsSharing && waiting.length > 0 && html`<p class="muted">
      Not available to computers yet: ${waiting.join(', ')}.${' '}
      <a href=${href('stacks', 'file-sharing')}>See the server’s progress</a>
    </p>`}
    ${list.IsSharing && html`<${Facts} items=${[
      hosts.length > 0 && ['macOS and Linux', hosts.map((host) => html`<${Code} key=${host} text="smb://${host}" />`)],
      hosts.length > 0 && ['Windows', hosts.map((host) => html`<${Code} key=${host} text=${`\\\\${host}`} />`)],
      ['User name', html`<${Code} text="bramble" />`],
      ['Password', password],
    ]} />`}
  <//>`;
}
