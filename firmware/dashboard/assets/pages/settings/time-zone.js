// The cluster's time zone.

import { post } from '../../lib/api.js';
import { clusterZone, initialZone } from '../../lib/live.js';
import { Card, FormDialog, html, SelectField, toast, useState } from '../../ui.js';
import { DialogButton } from './editing.js';

/** @import {View} from '../../lib/types.js' */
/** @import {EditorProps} from './editing.js' */

/** @type {() => View} */
export function TimeZone() {
  return html`<${Card} title="Time zone" description="For jobs, backups and update windows that name no other zone."
    actions=${html`<${DialogButton} dialog=${ZoneDialog}>Change time zone<//>`}>
    <p class="stat-value">${clusterZone()}</p>
  <//>`;
}

/** @type {(props: EditorProps) => View} */
function ZoneDialog({ onClose }) {
  const [zone, setZone] = useState(initialZone() || clusterZone());
  const names = [...new Set(['UTC', zone, ...Intl.supportedValuesOf('timeZone')])].sort();
  /** @type {() => Promise<void>} */
  const save = async () => {
    await post('/bramble/settings', { 'time.zone': zone });
    toast(`The time zone is now ${zone}.`);
  };
  return html`<${FormDialog} title="Change the time zone" submit="Save" onSubmit=${save} onClose=${onClose}>
    <${SelectField} label="Time zone" value=${zone} onChange=${setZone}
      options=${names.map((value) => ({ value, label: value }))}
      hint="On appliances, containers that bind /etc/localtime get it too. Some programs read it only at startup." />
  <//>`;
}
