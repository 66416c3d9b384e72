// The cluster-wide setting that backs up every application.

import { del, post } from '../../lib/api.js';
import { reloadProtection, useProtection } from '../../lib/protection.js';
import { clusterZone, initialZone } from '../../lib/live.js';
import {
  Badge, Button, Card, confirm, Facts, FormDialog, html, Notice, Resource, TextField, toast, useState,
} from '../../ui.js';
import { useFields } from '../settings/editing.js';
import { nodeOptions } from './model.js';
import { DAILY, describeSchedule, ScheduleField } from './schedule.js';
import { TargetField } from './target.js';

/** @import {BackupSettings, Encryption} from '../../lib/protection.js' */
/** @import {View} from '../../lib/types.js' */

const DEFAULT_KEEP = 7;

/** @type {(target: ?string) => boolean} */
const lacksTarget = (target) => !target && nodeOptions().length < 2;

/** @type {() => View} */
const NoTarget = () => html`<${Notice} tone="warning" title="No other node can hold the backups">
  Store them on a disk or a network share, or add a node.
<//>`;

/** @type {(props: {settings: ?BackupSettings, onClose: () => void}) => View} */
export function AutomaticDialog({ settings, onClose }) {
  const [schedule, setSchedule] = useState(settings?.Schedule ?? DAILY);
  const [target, setTarget] = useState(settings?.Target ?? '');
  const [values, bind] = useFields({
    keep: String(settings?.Keep ?? DEFAULT_KEEP),
    zone: settings ? (settings.TimeZone ?? '') : initialZone(),
  });
  /** @type {() => Promise<void>} */
  const save = async () => {
    const body = { Schedule: schedule.trim(), TimeZone: values.zone.trim(), Target: target.trim() };
    await post('/bramble/protection', { ...body, Keep: Number(values.keep) });
    await reloadProtection();
    toast('Scheduled the backups of all applications');
  };
  const node = nodeOptions().find(({ label }) => target.startsWith(`${label}/backups:`))?.label;
  return html`<${FormDialog} title="Back up all applications" submit=${settings ? 'Save' : 'Turn on'}
    disabled=${lacksTarget(target)} onSubmit=${save} onClose=${onClose}>
    <p>This covers every application without a schedule of its own, including those that you add later.</p>
    <${ScheduleField} value=${schedule} onChange=${setSchedule} />
    <${TextField} label="Time zone" placeholder=${clusterZone()} ...${bind('zone')} />
    <${TargetField} value=${target} onChange=${setTarget} />
    ${lacksTarget(target) && html`<${NoTarget} />`}
    ${node && html`<${Notice} tone="warning">Applications on ${node} would lose their backups with their data.<//>`}
    <${TextField} label="Backups to keep" type="number" min="1" max="1000" required hint="Older ones are deleted."
      ...${bind('keep')} />
  <//>`;
}

/** @type {() => Promise<unknown>} */
const turnOff = () => confirm({
  title: 'Turn off automatic backups?',
  message: 'Only protected stacks and applications with their own schedule are still backed up. Stored backups stay.',
  action: 'Turn off',
  run: () => del('/bramble/protection').then(reloadProtection),
});

/** @type {(props: {status?: Encryption}) => View} */
function EncryptionNote({ status }) {
  if (!status?.IsEnabled) {
    return html`<p>New backups are not encrypted. To change that, run <code>bramble protection encrypt</code>.</p>`;
  }
  const names = status.Unencrypted.join(', ');
  return html`<p>New backups are encrypted with the recovery key${names && `, except the archives of ${names}`}.</p>`;
}

/** @type {() => View} */
export function AutomaticBackups() {
  const resource = useProtection();
  const [isOpen, setOpen] = useState(false);
  const settings = resource.data?.Default;
  const badge = resource.data && html`<${Badge} tone="neutral" label=${settings ? 'On' : 'Off'} />`;
  return html`
    <${Card} title="Automatic backups" actions=${badge}><${Resource} of=${resource}>${() => settings ? html`
      <${Facts} items=${[
        ['Runs', describeSchedule(settings.Schedule, settings.TimeZone)],
        ['Stored on', settings.Target ?? 'Another node, chosen automatically'],
        ['Keeps', `The last ${settings.Keep ?? DEFAULT_KEEP}`],
      ]} />
      ${lacksTarget(settings.Target) && html`<${NoTarget} />`}
      <div class="row">
        <${Button} changes icon="pencil" onClick=${() => setOpen(true)}>Change automatic backups<//>
        <${Button} changes onClick=${turnOff}>Turn off automatic backups<//>
      </div>` : html`
      <p>One setting backs up every application, including those that you add later.</p>
      <${Button} changes icon="calendar-clock" onClick=${() => setOpen(true)}>Back up all applications<//>`}
    <//>${resource.data && html`<${EncryptionNote} status=${resource.data.Encryption} />`}<//>
    ${isOpen && html`<${AutomaticDialog} settings=${settings ?? null} onClose=${() => setOpen(false)} />`}`;
}
