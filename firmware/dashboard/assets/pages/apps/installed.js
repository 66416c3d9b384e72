// On the page of a stack from a store: its origin, its address and its passwords.

import { useInstalledApp } from '../../lib/apps.js';
import { errorText } from '../../lib/format.js';
import { servicesOf } from '../../lib/live.js';
import { href } from '../../lib/router.js';
import { addressOf } from '../../ui/applications.js';
import { Button, Card, html, Notice, signal, useEffect, useState } from '../../ui.js';
import { withoutCommand } from '../trash/undo.js';
import { FirstSteps, SignInDetails } from './sign-in.js';
import { StoreText } from './text.js';

/** @import {View} from '../../lib/types.js' */
/** @typedef {import('../../lib/api-types.js').Installation} Installation */

/** The result of this tab's last installation, until the user has seen it. */
export const installation = signal(/** @type {Installation | null} */ (null));

/** @type {(props: {name: string}) => View} */
export function InstalledCard({ name }) {
  const app = useInstalledApp(name);
  const result = installation.value?.Plan.Name === name ? installation.value : null;
  const [choice, setChoice] = useState(/** @type {boolean | null} */ (null));
  useEffect(() => () => {
    if (installation.peek()?.Plan.Name === name) installation.value = null;
  }, []);
  if (!app) return null;
  const showsPasswords = choice ?? Boolean(result);
  const address = addressOf(servicesOf(name), app);
  const origin = html`
    ${app.Version ? `Version ${app.Version}` : 'Installed'} from${' '}
    <a href=${href('apps', app.Source, app.ID)}>${app.Source}</a>`;
  const actions = html`
    <${Button} changes icon=${showsPasswords ? 'eye-off' : 'eye'} onClick=${() => setChoice(!showsPasswords)}>
      ${showsPasswords ? 'Hide sign-in details' : 'Sign-in details'}
    <//>
    ${address && html`
      <${Button} kind="primary" icon="external-link" href=${address} target="_blank" rel="noreferrer">Open<//>`}`;
  return html`<${Card} title=${app.Title} description=${origin} actions=${actions}>
    ${showsPasswords && html`<${SignInDetails} stack=${name} /><${FirstSteps} steps=${app.FirstSteps} />`}
    ${result && html`<${Remarks} ...${result} />`}
  <//>`;
}

/** @type {(installation: Installation) => View} */
function Remarks({ Plan, Notes, Tips, TipsWithPasswords, ProtectionError }) {
  /** @type {(tone: string, texts: string[]) => View} */
  const notice = (tone, texts) =>
    texts.length > 0 && html`<${Notice} tone=${tone}>${texts.map((text) => html`<p>${errorText(text)}</p>`)}<//>`;
  return [
    ProtectionError && html`<${Notice} tone="warning" title="It is installed, but not protected">
      ${errorText(ProtectionError)}
    <//>`,
    notice('warning', Plan.Warnings.map(withoutCommand)),
    Tips && html`<details>
      <summary>Notes from the store</summary><${StoreText} text=${TipsWithPasswords || Tips} />
    </details>`,
    Notes.length > 0 && html`<details>
      <summary>Details of the installation</summary>${notice('neutral', Notes)}
    </details>`,
  ].filter(Boolean);
}
