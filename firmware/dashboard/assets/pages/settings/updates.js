// The check for OS updates.

import { get, post } from '../../lib/api.js';
import { sentence } from '../../lib/format.js';
import {
  Ago, Button, Card, Checkbox, Code, Facts, FormDialog, html, Notice, Resource, TextField, toast, useResource, useState,
} from '../../ui.js';
import { OsOffer, useOsUpdates } from '../overview/os-offer.js';
import { DialogButton } from './editing.js';

/** @import {View} from '../../lib/types.js' */
/** @import {EditorProps} from './editing.js' */

const POLL_INTERVAL = 3000;

/** @type {() => View} */
export function Updates() {
  const updates = useOsUpdates(POLL_INTERVAL);
  const settings = useResource((signal) => get('/bramble/settings', { signal }), [], { interval: POLL_INTERVAL });
  /** @type {() => Promise<void>} */
  const check = async () => {
    const { error, version } = await post('/bramble/os/updates/check');
    if (version && !error) toast(`The latest version is ${version}.`);
    updates.reload();
  };
  const actions = html`<${Button} changes disabled=${!updates.data?.source} onClick=${check}>Check now<//>
    ${settings.data && html`<${DialogButton} dialog=${UpdatesDialog} values=${settings.data.Values}
      onSaved=${() => Promise.all([settings.reload(), updates.reload()])}>Change<//>`}`;
  return html`<${Resource} of=${updates}>${(it) => html`
    <${OsOffer} updates=${it} />
    <${Card} title="OS updates" actions=${actions}
      description="The cluster reads a signed index. An update is installed only when you ask for it.">
      ${it.error && html`<${Notice} tone="warning" title="The last check failed">${sentence(it.error)}<//>`}
      ${it.source === 'bramble.toml' && html`<${Notice} title="bramble.toml takes precedence">
        The leader uses the URL in its [mqtt] updates.
      <//>`}
      <${Facts} items=${[
        ['Index', it.url ?? (it.source ? 'Set in bramble.toml' : 'None: set a URL to get offers')],
        ['Daily check', it.is_automatic ? 'On' : 'Off'],
        ['Last successful check', it.checked_at ? html`<${Ago} time=${it.checked_at} />` : 'None'],
        it.version && ['Latest version', it.version],
      ]} />
    <//>
    ${it.notes && html`<${Card} title="Release notes"><${Code} text=${it.notes} /><//>`}`}
  <//>`;
}

/** @type {(props: EditorProps & {values: Record<string, string>}) => View} */
function UpdatesDialog({ values, onSaved, onClose }) {
  const [address, setAddress] = useState(values['updates.url'] ?? '');
  const [isOn, setOn] = useState(values['updates.check'] !== 'false');
  const changes = { 'updates.url': address.trim(), 'updates.check': isOn ? '' : 'false' };
  return html`<${FormDialog} title="OS updates" submit="Save" onClose=${onClose}
    onSubmit=${() => post('/bramble/settings', changes).then(onSaved)}>
    <${Checkbox} label="Check every day" checked=${isOn} onChange=${setOn} />
    <${TextField} label="Index URL" value=${address} onInput=${setAddress}
      hint="The address of bramble-updates.index. Leave empty to use the one in the image." />
  <//>`;
}
