// Nodes that wait for approval. Everything but their address is unverified.

import { del, post, url } from '../lib/api.js';
import { pendingNodes } from '../lib/live.js';
import { useState } from '../vendor/hooks.mjs';
import { Button } from './buttons.js';
import { TextField } from './forms.js';
import { html } from './html.js';
import { Card, Facts } from './layout.js';
import { toast } from './toasts.js';

/** @import {PendingNode, View} from '../lib/types.js' */

/** @type {(props: {node: PendingNode}) => View} */
function JoinRequest({ node: { id, name, address, model, serial, mac, is_admitted } }) {
  const [chosen, setChosen] = useState('');
  /** @type {() => Promise<void>} */
  const blink = async () => {
    await post(url`/bramble/applicants/${id}/blink`);
    toast('Its green LED will flicker for 30 seconds.');
  };
  /** @type {() => Promise<void>} */
  const reject = async () => {
    await post(url`/bramble/applicants/${id}/reject`);
    toast('Rejected. You can undo this on the Nodes page.');
  };
  const facts = [['Model', model], ['Serial number', serial], ['MAC address', mac], ['IP address', address]];
  return html`<${Card} title="${name} wants to join"
    description="Every node has full access to the cluster. Blink its LED to check that it is yours.">
    <div class="column" role="group" aria-label="Request from ${address}">
      <${Facts} items=${facts.map(([label, value]) => [label, value || 'Not reported'])} />
      <${TextField} label="Name (optional)" value=${chosen} onInput=${setChosen} maxlength="63"
        disabled=${is_admitted} />
      <div class="row">
        <${Button} changes small kind="primary" busy=${is_admitted} label=${is_admitted ? undefined : `Approve ${name}`}
          onClick=${() => post(url`/bramble/applicants/${id}/admit?name=${chosen.trim()}`)}>
          ${is_admitted ? 'Joining…' : 'Approve'}
        <//>
        <${Button} changes small disabled=${is_admitted} onClick=${blink}>Blink<//>
        <${Button} changes small disabled=${is_admitted} onClick=${reject}>Reject<//>
      </div>
    </div>
  <//>`;
}

/** @type {() => View} */
export function PendingNodes() {
  const waiting = pendingNodes().filter((node) => !node.is_rejected);
  return waiting.length > 0 && html`<div class="grid">
    ${waiting.map((node) => html`<${JoinRequest} key=${node.id} node=${node} />`)}
  </div>`;
}

/** @type {() => View} */
export function RejectedNodes() {
  const rejected = pendingNodes().filter((node) => node.is_rejected);
  return rejected.length > 0 && html`<details>
    <summary>Rejected nodes (${rejected.length})</summary>
    <div class="column">
      ${rejected.map(({ id, name, address, mac }) => html`<div key=${id} class="row between">
        <span class="verbatim">${[name, address, mac].filter(Boolean).join(' · ')}</span>
        <${Button} changes small onClick=${() => del(url`/bramble/applicants/${id}/reject`)}>Undo rejection<//>
      </div>`)}
    </div>
  </details>`;
}
