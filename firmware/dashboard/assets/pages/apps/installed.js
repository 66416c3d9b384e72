// On the page of a stack from a store: its origin, its address and its passwords.

import { get, url } from '../../lib/api.js';
import { useInstalledApp } from '../../lib/apps.js';
import { errorText } from '../../lib/format.js';
import { services, servicesOf } from '../../lib/live.js';
import { href } from '../../lib/router.js';
import { portLinks } from '../../ui/applications.js';
import { Button, Card, CopyButton, html, Notice, Resource, signal } from '../../ui.js';
import { useEffect, useResource, useState } from '../../ui.js';
import { StoreText } from './text.js';

/** @import {InstalledApp} from '../../lib/apps.js' */
/** @import {View} from '../../lib/types.js' */
/** @typedef {import('../../lib/api-types.js').Installation} Installation */

/** The result of this tab's last installation, until the user has seen it. */
export const installation = signal(/** @type {Installation | null} */ (null));

/** The address that responds now: its name, or without a proxy its port. @type {(app: InstalledApp) => string} */
function addressOf({ Stack, Host, Path }) {
  const members = servicesOf(Stack);
  /** @type {(address: string) => boolean} */
  const isOwn = (address) => address.split(/[/:]+/)[1] === Host;
  /** @type {(service: import('../../lib/types.js').Service) => string | undefined} */
  const portOf = (service) => portLinks(service).find((it) => it.url)?.url;
  const routed = members.filter((it) => it.urls?.length);
  const main = routed.find((it) => it.urls?.some(isOwn)) ?? routed[0] ?? members.find(portOf);
  if (!main?.running) return '';
  const hasProxy = services().some((it) => it.is_proxy && it.running > 0);
  const base = (hasProxy && (main.urls?.find(isOwn) ?? main.urls?.[0])) || portOf(main);
  // The slash keeps a store's path from extending the host name.
  return base ? `${base.replace(/\/$/, '')}/${Path.replace(/^\//, '')}` : '';
}

/** @type {(props: {name: string}) => View} */
export function InstalledCard({ name }) {
  const app = useInstalledApp(name);
  const result = installation.value?.Plan.Name === name ? installation.value : null;
  const [choice, setChoice] = useState(/** @type {boolean | null} */ (null));
  useEffect(() => () => {
    if (installation.peek()?.Plan.Name === name) installation.value = null;
  }, []);
  if (!app) return null;
  const showsPasswords = choice ?? Object.keys(result?.Passwords ?? {}).length > 0;
  const address = addressOf(app);
  const origin = html`
    ${app.Version ? `Version ${app.Version}` : 'Installed'} from${' '}
    <a href=${href('apps', app.Source, app.ID)}>${app.Source}</a>`;
  const actions = html`
    <${Button} changes icon=${showsPasswords ? 'eye-off' : 'eye'} onClick=${() => setChoice(!showsPasswords)}>
      ${showsPasswords ? 'Hide passwords' : 'Show passwords'}
    <//>
    ${address && html`
      <${Button} kind="primary" icon="external-link" href=${address} target="_blank" rel="noreferrer">Open<//>`}`;
  return html`<${Card} title=${app.Title} description=${origin} actions=${actions}>
    ${showsPasswords && html`<${Passwords} name=${name} />`}
    ${result && html`<${Remarks} ...${result} />`}
  <//>`;
}

/** @type {(props: {name: string}) => View} */
function Passwords({ name }) {
  const passwords = useResource(async (signal) =>
    Object.entries(await get(url`/bramble/stacks/${name}/passwords`, { signal })));
  return html`<${Resource} of=${passwords}>${(entries) => (entries.length > 0 ? html`
    <dl class="grid">${entries.map(([id, value]) => html`<div key=${id}>
      <dt class="muted small">${id}</dt>
      <dd class="code"><pre>${value}</pre><${CopyButton} text=${value} label="Copy ${id}" /></dd>
    </div>`)}</dl>
    <p class="muted small">You can look them up here again. Changes made inside the application do not show.</p>`
    : html`<p class="muted">Bramble set no passwords for it.</p>`)}<//>`;
}

/** @type {(installation: Installation) => View} */
function Remarks({ Plan, Notes, Tips, ProtectionError }) {
  /** @type {(tone: string, texts: string[]) => View} */
  const notice = (tone, texts) =>
    texts.length > 0 && html`<${Notice} tone=${tone}>${texts.map((text) => html`<p>${errorText(text)}</p>`)}<//>`;
  return [
    ProtectionError && html`<${Notice} tone="warning" title="It is installed, but not protected">
      ${errorText(ProtectionError)}
    <//>`,
    notice('warning', Plan.Warnings),
    notice('neutral', Notes),
    Tips && html`<details><summary>Notes from the store</summary><${StoreText} text=${Tips} /></details>`,
  ].filter(Boolean);
}
