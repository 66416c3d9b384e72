// The setting for a stack's unattended updates.

import { del, get, post, url } from '../../../lib/api.js';
import { duration } from '../../../lib/format.js';
import { clusterZone, initialZone } from '../../../lib/live.js';
import { Button, Card, Facts, FormDialog, html, Resource, TextField, useResource, useState } from '../../../ui.js';

/**
 * @typedef {import('../../../lib/types.js').View} View
 * @typedef {import('../../../lib/api-types.js').AutoUpdate & {DelaySeconds: number}} Setting A response has the delay.
 */

const HOUR_SECONDS = 3600;

/** @type {(props: {name: string, onChange: () => void}) => View} */
export function UnattendedCard({ name, onChange }) {
  const path = url`/bramble/stacks/${name}/auto-update`;
  const setting = useResource((signal) => get(path, { signal }), [name]);
  const [isEditing, setEditing] = useState(false);
  /** @type {(next: ?Setting) => Promise<void>} */
  const save = (next) => (next ? post(path, next) : del(path)).then(setting.reload).then(onChange);
  const actions = setting.data !== undefined && html`
    <${Button} changes small onClick=${() => setEditing(true)}>${setting.data ? 'Change' : 'Turn on'}<//>
    ${setting.data && html`<${Button} changes small onClick=${() => save(null)}>Turn off<//>`}`;
  return html`
    <${Card} title="Unattended updates" actions=${actions}
      description="They stay within a major version, and never repeat an image that has failed.">
      <${Resource} of=${setting}>${(current) => (current
        ? html`<${Facts} items=${[
          ['Window', `${current.Window} ${current.TimeZone || clusterZone()}`],
          ['Delay', `${duration(1000 * current.DelaySeconds)} after an image is first seen`],
        ]} />`
        : html`<p class="muted">Turned off.</p>`)}<//>
    <//>
    ${isEditing && html`<${WindowDialog} current=${setting.data} onSave=${save} onClose=${() => setEditing(false)} />`}`;
}

/** @type {(props: {current: ?Setting, onSave: (next: Setting) => Promise<void>, onClose: () => void}) => View} */
function WindowDialog({ current, onSave, onClose }) {
  const [period, setPeriod] = useState(current?.Window ?? '02:00-05:00');
  const [zone, setZone] = useState(current?.TimeZone ?? initialZone());
  const [hours, setHours] = useState(String(current ? current.DelaySeconds / HOUR_SECONDS : 72));
  const next = { Window: period.trim(), TimeZone: zone.trim(), DelaySeconds: Math.round(Number(hours) * HOUR_SECONDS) };
  return html`<${FormDialog} title="Unattended updates" submit="Save" onSubmit=${() => onSave(next)} onClose=${onClose}>
    <${TextField} label="Window" value=${period} onInput=${setPeriod} hint="When an update may start each day." />
    <${TextField} label="Time zone" value=${zone} onInput=${setZone} placeholder=${clusterZone()} />
    <${TextField} label="Delay in hours" type="number" min="0" step="any" required value=${hours} onInput=${setHours}
      hint="How long an image must have been available." />
  <//>`;
}
