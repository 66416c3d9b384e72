// What a person needs to start using an installed application.

import { get, url } from '../../lib/api.js';
import { CopyButton, Dialog, html, loadStyles, Resource, useResource, withCode } from '../../ui.js';

await loadStyles('/pages/apps.css');

/** @import {SignIn} from '../../lib/api-types.js' */
/** @import {InstalledApp} from '../../lib/apps.js' */
/** @import {View} from '../../lib/types.js' */

/** @type {(props: {label: string, value: string}) => View} */
const Copyable = ({ label, value }) => html`<div>
  <dt class="muted small">${label}</dt>
  <dd class="code"><pre>${value}</pre><${CopyButton} text=${value} label="Copy ${label}" /></dd>
</div>`;

/** @type {(signIn: SignIn) => View} */
function Credentials({ Logins, Passwords }) {
  const others = Object.keys(Passwords).filter((id) => !Logins.some((login) => login.ID === id));
  const logins = Logins.map(({ ID, User }) => {
    const suffix = Logins.length > 1 ? ` (${ID})` : '';
    return html`<dl key=${ID} class="grid">
      ${User && html`<${Copyable} label="User name${suffix}" value=${User} />`}
      <${Copyable} label="Password${suffix}" value=${Passwords[ID]} />
    </dl>`;
  });
  return html`
    ${logins}
    <p class="muted small">${Logins.length > 0
      ? 'If you change a password inside the application, this page still shows the old one.'
      : 'Bramble has set no password for signing in. The application may ask you to create an account.'}</p>
    ${others.length > 0 && html`<details>
      <summary>Other passwords and keys</summary>
      <dl class="grid">${others.map((id) => html`<${Copyable} key=${id} label=${id} value=${Passwords[id]} />`)}</dl>
    </details>`}`;
}

/** @type {(props: {stack: string}) => View} */
export function SignInDetails({ stack }) {
  const signIn = useResource((signal) => get(url`/bramble/stacks/${stack}/sign-in`, { signal }));
  return html`<${Resource} of=${signIn}>${(data) => html`<${Credentials} ...${data} />`}<//>`;
}

/** @type {(props: {steps?: string[]}) => View} */
export const FirstSteps = ({ steps = [] }) => steps.length > 0 && html`<div class="app-text">
  <h3>First steps</h3>
  <ol>${steps.map((step) => html`<li>${withCode(step)}</li>`)}</ol>
</div>`;

/** @type {(props: {app: InstalledApp, address: string, onClose: () => void}) => View} */
export const SignInDialog = ({ app, address, onClose }) => html`
  <${Dialog} title="Sign in to ${app.Title}" onClose=${onClose}>
    ${address && html`<dl><${Copyable} label="Address" value=${address} /></dl>`}
    <${SignInDetails} stack=${app.Stack} />
    <${FirstSteps} steps=${app.FirstSteps} />
  <//>`;
