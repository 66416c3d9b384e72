// Facts about the cluster, its floating IP and the dashboard's certificate.

import { get, post } from '../../lib/api.js';
import { count, dateTime } from '../../lib/format.js';
import { nodes } from '../../lib/live.js';
import {
  Button, Card, Code, confirm, Facts, FormDialog, html, Notice, Resource, TextField, toast, useResource, useState,
} from '../../ui.js';
import { DialogButton } from './editing.js';
import { TimeZone } from './time-zone.js';

/** @import {View} from '../../lib/types.js' */
/** @import {EditorProps} from './editing.js' */

/** @type {() => View} */
export function General() {
  const swarm = useResource((signal) => get('/swarm', { signal }), []);
  const own = useResource((signal) => get('/dashboard/session', { signal }), []);
  return html`
    <${Resource} of=${swarm}>${(data) => html`<div class="split">
      <${Cluster} swarm=${data} />
      <${FloatingIp} address=${data.Spec.SharedAddress} onSaved=${swarm.reload} />
    </div>`}<//>
    <${TimeZone} />
    <${Card} title="Dashboard certificate"
      description="All nodes share one certificate. Browsers warn about it until you set up Local HTTPS.">
      <p>This is its SHA-256 fingerprint. Compare it before you accept a warning.</p>
      <${Resource} of=${own}>${({ fingerprint }) => html`<${Code} text=${fingerprint} />`}<//>
    <//>`;
}

/** @type {(props: {swarm: any}) => View} */
function Cluster({ swarm }) {
  const versions = new Set(nodes().map((node) => node.version).filter(Boolean));
  return html`<${Card} title="Cluster" description="The nodes that run your applications together.">
    <${Facts} items=${[
      [versions.size > 1 ? 'Versions' : 'Version', [...versions].join(', ')],
      ['Size', html`<a href="#/nodes">${count(nodes().length, 'node')}</a>`],
      ['Created', dateTime(swarm.CreatedAt)],
      ['ID', html`<span class="mono">${swarm.ID}</span>`],
      ['Address pool', swarm.DefaultAddrPool.join(', ')],
      ['Autolock', swarm.Spec.EncryptionConfig?.AutoLockManagers ? 'On' : 'Off'],
    ]} />
  <//>`;
}

/** An empty address removes the floating IP. @type {(address: string) => Promise<void>} */
async function setFloatingIp(address) {
  const { Spec, Version } = await get('/swarm');
  await post('/swarm/update', { ...Spec, SharedAddress: address }, { query: { version: Version.Index } });
  toast(address ? `The floating IP is now ${address}.` : 'The floating IP was removed.');
}

/** @type {(props: {address?: string, onSaved: () => unknown}) => View} */
function FloatingIp({ address, onSaved }) {
  /** @type {() => Promise<boolean>} */
  const remove = () => confirm({
    title: 'Remove the floating IP?',
    message: 'If a node has address_shared in its bramble.toml, it restores the address at its next start.',
    losses: [
      `Port forwarding, DNS records and clients that use ${address} stop working`,
      ...(location.hostname === address ? ["This page's connection: open a node's own address afterwards"] : []),
    ],
    action: 'Remove floating IP',
    run: () => setFloatingIp('').then(onSaved),
  });
  return html`<${Card} title="Floating IP" description="One address that survives the loss of a node.">
    <p class="stat-value">${address ?? 'Not set'}</p>
    <p class="muted">
      One node holds it, and another takes over if that node fails. Use it for port forwarding and DNS records.
    </p>
    <div class="row">
      <${DialogButton} dialog=${FloatingIpDialog} current=${address} onSaved=${onSaved}>
        ${address ? 'Change address' : 'Set address'}
      <//>
      ${address && html`<${Button} changes kind="danger" onClick=${remove}>Remove<//>`}
    </div>
  <//>`;
}

/** @type {(props: EditorProps & {current?: string}) => View} */
function FloatingIpDialog({ current, onSaved, onClose }) {
  const [text, setText] = useState(current ?? '');
  const address = text.trim();
  return html`<${FormDialog} title="Floating IP" submit="Save" disabled=${!address} onClose=${onClose}
    onSubmit=${() => setFloatingIp(address).then(onSaved)}>
    <${TextField} label="IPv4 address" value=${text} onInput=${setText} placeholder="192.168.1.50"
      hint="Choose an unused address on the nodes' network, outside your router's DHCP pool." />
    ${current && address !== current && html`<${Notice} tone="warning">
      ${current} will stop responding. Update the port forwarding, DNS records and clients that use it.
    <//>`}
  <//>`;
}
