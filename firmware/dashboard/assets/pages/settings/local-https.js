// The local CA. It is installed before it is turned on, because a new, untrusted certificate would cut this page off.

import { get, post } from '../../lib/api.js';
import { startDownload } from '../../lib/download.js';
import {
  Badge, Button, Card, Code, confirm, html, Resource, SelectField, useResource, useState,
} from '../../ui.js';

/** @import {View} from '../../lib/types.js' */
/** @typedef {import('../../lib/api-types.js').LocalCaStatus} LocalCa */

const ROUTE = '/bramble/ingress/ca';
const DOWNLOAD = '/bramble-ca.crt';
const IOS = 'iPhone or iPad';
const STEPS = {
  [IOS]: [
    'Download the certificate in Safari, and tap Allow.',
    'Open Settings > General > VPN & Device Management, tap Bramble Local CA, then Install.',
    'Open Settings > General > About > Certificate Trust Settings, and turn on Bramble Local CA.',
  ],
  Android: [
    'Download the certificate. Close any message that it cannot be installed.',
    'Open Settings, search for “CA certificate”, and tap Install anyway.',
    'Choose bramble-ca.crt from Downloads.',
  ],
  macOS: [
    'Download the certificate and open it, which adds it to Keychain Access.',
    'Double-click Bramble Local CA there, expand Trust, and choose Always Trust.',
  ],
  Windows: [
    'Download the certificate, open it and choose Install Certificate.',
    'Place it in the store Trusted Root Certification Authorities, and restart the browser.',
  ],
  'Linux or ChromeOS': [
    'Download the certificate.',
    'In Chrome, open chrome://certificate-manager and import it as a trusted certificate.',
    'In Firefox, open Settings > Privacy & Security > View Certificates > Authorities, and import it for websites.',
  ],
};

/** An iPad presents itself as a Mac with a touch screen. @type {() => string} */
function detectSystem() {
  const { userAgent, maxTouchPoints } = navigator;
  if (userAgent.includes('Mac OS')) return /iPhone|iPad/.test(userAgent) || maxTouchPoints > 1 ? IOS : 'macOS';
  return ['Android', 'Windows'].find((name) => userAgent.includes(name)) ?? 'Linux or ChromeOS';
}

/** @type {() => View} */
export function LocalHttps() {
  const resource = useResource((signal) => get(ROUTE, { signal }), []);
  return html`<${Resource} of=${resource}>${(ca) => (ca.Certificate
    ? html`<${Install} ca=${ca} /><${Use} ca=${ca} onSaved=${resource.reload} />`
    : html`<${Introduction} onSaved=${resource.reload} />`)}
  <//>`;
}

/** @type {(props: {onSaved: () => unknown}) => View} */
function Introduction({ onSaved }) {
  /** @type {() => Promise<boolean>} */
  const create = () => confirm({
    title: 'Create a certificate authority?',
    message: 'Nothing changes until you have installed it and turned HTTPS on.',
    action: 'Create',
    danger: false,
    run: () => post(ROUTE, {}).then(onSaved),
  });
  return html`<${Card} title="Local HTTPS" description="For .local names and this dashboard, without browser warnings.">
    <p>Some applications, such as Vaultwarden, work only over HTTPS. The cluster can provide it with its own
      certificate authority (CA), which you install once on each phone and computer.</p>
    <p><${Button} changes kind="primary" onClick=${create}>Set up local HTTPS<//></p>
  <//>`;
}

/** @type {(props: {ca: LocalCa}) => View} */
function Install({ ca }) {
  const [system, setSystem] = useState(detectSystem);
  const options = Object.keys(STEPS).map((name) => ({ value: name, label: name }));
  /** Safari offers the installation only if it navigates to the file. @type {() => void} */
  const download = () => (detectSystem() === IOS ? location.assign(DOWNLOAD) : startDownload(DOWNLOAD));
  return html`<${Card} title="1. Install the certificate on each device"
    description="It is valid only for .local names and private IP addresses, never for sites on the internet.">
    <${SelectField} label="Device" value=${system} onChange=${setSystem} options=${options} />
    <ol>${STEPS[system].map((step) => html`<li key=${step}>${step}</li>`)}</ol>
    <p><${Button} kind="primary" icon="download" onClick=${download}>Download certificate<//></p>
    <p>Other devices can download it without signing in:</p>
    <${Code} text=${location.origin + DOWNLOAD} />
    <p>Check that the certificate's details on the device show this SHA-256 fingerprint:</p>
    <${Code} text=${ca.Fingerprint} />
  <//>`;
}

/** @type {(props: {ca: LocalCa, onSaved: () => unknown}) => View} */
function Use({ ca: { Enabled }, onSaved }) {
  const action = Enabled ? 'Turn off' : 'Turn on';
  /** @type {() => Promise<boolean>} */
  const toggle = () => confirm({
    title: `${action} local HTTPS?`,
    message: Enabled
      ? 'Applications that use an https:// address ending in .local will stop connecting. Reload this page afterwards.'
      : 'If this device does not have the certificate yet, reload this page afterwards and accept the new warning.',
    action,
    danger: Enabled,
    run: () => post(ROUTE, { Enabled: !Enabled }).then(onSaved),
  });
  /** @type {() => Promise<boolean>} */
  const remove = () => confirm({
    title: 'Delete the certificate authority?',
    message: 'Remove it from your devices too. If you set up local HTTPS again, each must install a new certificate.',
    action: 'Delete',
    run: () => post(`${ROUTE}/remove`).then(onSaved),
  });
  const state = html`<${Badge} tone=${Enabled ? 'good' : 'neutral'} label=${Enabled ? 'On' : 'Off'} />`;
  return html`<${Card} title="2. Use HTTPS" actions=${state}>
    <p>While this is on, the dashboard and every <a href="#/settings/ingress">.local route</a> have a certificate that
      renews automatically. Plain http:// addresses keep working.</p>
    <div class="row">
      <${Button} changes kind=${Enabled ? undefined : 'primary'} onClick=${toggle}>${action}<//>
      ${!Enabled && html`<${Button} changes onClick=${remove}>Delete CA<//>`}
    </div>
  <//>`;
}
