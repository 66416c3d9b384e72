// Access from outside the home, through a WireGuard VPN that runs as the stack `vpn`.

import { mayChange } from '../../lib/access.js';
import { del, get, post, put, saveFile, url } from '../../lib/api.js';
import { href } from '../../lib/router.js';
import { Badge, Button, Card, Code, confirm, Dialog, Facts, Form, html, Notice, Resource } from '../../ui.js';
import { TextField, useResource, useState } from '../../ui.js';

/** @import {VpnProfile, VpnStatus} from '../../lib/api-types.js' */
/** @import {View} from '../../lib/types.js' */
/** @typedef {{vpn: VpnStatus, reload: () => Promise<void>}} Props */

const ROUTE = '/bramble/vpn';
const POLL_INTERVAL = 3000;
/** The light border that scanners need, in modules. */
const QUIET_ZONE = 4;

/** @type {() => View} */
export function Away() {
  const resource = useResource((signal) => get(ROUTE, { signal }), [], { interval: POLL_INTERVAL });
  const { reload } = resource;
  return html`<${Resource} of=${resource}>${(vpn) => html`
    <${Address} key=${vpn.Endpoint} ...${{ vpn, reload }} />
    ${vpn.Endpoint && html`<${Router} vpn=${vpn} /><${Devices} ...${{ vpn, reload }} />`}
    <${Card} title="If your router cannot forward a port">
      <p>Some providers share one public address among many homes, and mobile routers usually do. Tailscale works
        there, because it needs no open port. It needs an account, and you can${' '}
        <a href=${href('apps')}>install it from the catalogue</a>.</p>
    <//>`}
  <//>`;
}

/** @type {(props: Props) => View} */
function Address({ vpn, reload }) {
  const [address, setAddress] = useState(vpn.Endpoint);
  /** @type {() => Promise<boolean>} */
  const disable = () => confirm({
    title: 'Turn the VPN off?',
    losses: ['The access of all devices. If you turn it on again, you must add them again.'],
    action: 'Turn off',
    run: () => del(ROUTE).then(reload),
  });
  const status = vpn.IsRunning ? { tone: 'good', label: 'Running' } : { tone: 'warning', label: 'Not running' };
  return html`<${Card} title="1. Start the VPN"
    description="WireGuard connects your phone to the cluster through one encrypted tunnel. Only devices that you add can use it."
    actions=${vpn.Endpoint && html`<a href=${href('stacks', 'vpn')}><${Badge} ...${status} /></a>`}>
    <${Form} submit=${vpn.Endpoint ? 'Change address' : 'Start the VPN'} disabled=${!mayChange() || address === vpn.Endpoint}
      onSubmit=${() => put(ROUTE, { Endpoint: address }).then(reload)}
      cancel=${vpn.Endpoint && html`<${Button} changes onClick=${disable}>Turn off<//>`}>
      <${TextField} label="Your home’s public address" required placeholder="home.example.org" value=${address}
        onInput=${setAddress} hint=${vpn.Devices.length > 0
          ? 'Devices that you have added keep the address that they were given. Edit it in their WireGuard app.'
          : 'Most homes get a new IP address from time to time, so use the dynamic DNS name that your router offers.'} />
    <//>
  <//>`;
}

/** @type {(props: {vpn: VpnStatus}) => View} */
const Router = ({ vpn }) => html`<${Card} title="2. Forward one port in your router"
  description="Look for Port forwarding in the router’s settings, and add this rule. No other port needs to be open.">
  <${Facts} items=${[
    ['Protocol', 'UDP'],
    ['External port', vpn.Endpoint.split(':')[1]],
    ['Internal address', vpn.ForwardTo],
    ['Internal port', vpn.Port],
  ]} />
  ${!vpn.HasFloatingIp && html`<${Notice} tone="warning" title="This address belongs to one node"
    actions=${html`<${Button} small href=${href('settings', 'general')}>Set a floating IP<//>`}>
    You could not connect while that node is down. A floating IP moves to another node.
  <//>`}
<//>`;

/** @type {(props: Props) => View} */
function Devices({ vpn, reload }) {
  const [name, setName] = useState('');
  const [profile, setProfile] = useState(/** @type {VpnProfile | null} */ (null));
  /** @type {() => Promise<void>} */
  const add = async () => {
    setProfile(await post(`${ROUTE}/devices`, { Name: name }));
    setName('');
    await reload();
  };
  /** @type {(device: string) => Promise<boolean>} */
  const remove = (device) => confirm({
    title: `Remove ${device}?`,
    message: 'It can no longer connect. Other devices lose their connection for a few seconds.',
    action: 'Remove',
    run: () => del(ROUTE + url`/devices/${device}`).then(reload),
  });
  const dashboard = `https://${vpn.Domain}:7443`;
  return html`<${Card} title="3. Add your devices" description="Install the WireGuard app on each of them first.">
    ${vpn.Devices.map((device) => html`<p key=${device} class="row between"><strong>${device}</strong>
      <${Button} changes small label="Remove ${device}" onClick=${() => remove(device)}>Remove<//>
    </p>`)}
    <${Form} submit="Add device" disabled=${!mayChange()} onSubmit=${add}>
      <${TextField} label="Device name" required placeholder="My phone" value=${name} onInput=${setName} />
    <//>
    <p>While the tunnel is on, open this address on the device. Its overview links to your applications, whose names
      end in <strong>.${vpn.Domain}</strong> instead of .local.</p>
    <${Code} text=${dashboard} />
    ${profile && html`<${ProfileDialog} profile=${profile} onClose=${() => setProfile(null)} />`}
  <//>`;
}

/** @type {(props: {profile: VpnProfile, onClose: () => void}) => View} */
function ProfileDialog({ profile, onClose }) {
  const size = profile.QRCode.length + 2 * QUIET_ZONE;
  const modules = profile.QRCode.flatMap((row, y) =>
    Array.from(row, (module, x) => (module === '1' ? `M${x + QUIET_ZONE} ${y + QUIET_ZONE}h1v1h-1z` : '')));
  const actions = html`
    <${Button} icon="download" onClick=${() => saveFile(profile.Configuration, 'bramble.conf')}>
      Download for a computer
    <//>
    <${Button} kind="primary" onClick=${onClose}>Done<//>`;
  return html`<${Dialog} title="Scan this code" actions=${actions} onClose=${onClose}>
    <p>In the WireGuard app, tap + and scan the code. It is shown only once, and anyone who scans it can reach your
      applications.</p>
    <svg class="qr-code" role="img" aria-label="QR code" viewBox="0 0 ${size} ${size}" shape-rendering="crispEdges">
      <rect width=${size} height=${size} fill="#fff" /><path d=${modules.join('')} fill="#000" />
    </svg>
  <//>`;
}
