// The cluster-wide setting that backs up every application.

import { del, post } from '../../lib/api.js';
import { protection, reloadProtection, useProtection } from '../../lib/protection.js';
import { clusterZone, initialZone } from '../../lib/live.js';
import {
  Badge, Button, Card, confirm, Facts, FormDialog, html, Notice, Resource, TextField, toast, useState,
} from '../../ui.js';
import { useFields } from '../settings/editing.js';
import { nodeOptions } from './model.js';
import { AUTOMATIC, describeRetention, describeSchedule, PolicyScheduleField } from './schedule.js';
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
  const backups = protection().data?.DefaultBackups;
  const stored = !settings || backups?.IsAutomatic ? AUTOMATIC : settings.Schedule;
  const [schedule, setSchedule] = useState(stored);
  const [target, setTarget] = useState(settings?.Target ?? '');
  const isTiered = !settings || backups?.Retention.includes(',');
  const keep = String(settings?.Keep ?? (isTiered ? '' : DEFAULT_KEEP));
  const [values, bind] = useFields({
    keep,
    zone: settings ? (settings.TimeZone ?? '') : initialZone(),
  });
  /** @type {() => Promise<void>} */
  const save = async () => {
    await post('/bramble/protection', {
      Schedule: schedule === stored ? null : schedule.trim(),
      TimeZone: values.zone.trim(),
      Target: target.trim(),
      ...(values.keep !== keep && (values.keep ? { Keep: Number(values.keep) } : { KeepTiered: true })),
    });
    await reloadProtection();
    toast('Scheduled the backups of all applications');
  };
  const node = nodeOptions().find(({ label }) => target.startsWith(`${label}/backups:`))?.label;
  return html`<${FormDialog} title="Back up all applications" submit=${settings ? 'Save' : 'Turn on'}
    disabled=${lacksTarget(target)} onSubmit=${save} onClose=${onClose}>
    <p>This covers every application without a schedule of its own, including those that you add later.</p>
    <${PolicyScheduleField} value=${schedule} onChange=${setSchedule} />
    <${TextField} label="Time zone" placeholder=${clusterZone()} ...${bind('zone')} />
    <${TargetField} value=${target} onChange=${setTarget} />
    ${lacksTarget(target) && html`<${NoTarget} />`}
    ${node && html`<${Notice} tone="warning">Applications on ${node} would lose their backups with their data.<//>`}
    <${TextField} label="Backups to keep" type="number" min="1" max="1000" ...${bind('keep')}
      hint="A number makes an automatic schedule nightly. Empty keeps 24 hourly, 7 daily, 4 weekly and 12 monthly." />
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
  const backups = resource.data?.DefaultBackups;
  const badge = resource.data && html`<${Badge} tone="neutral" label=${settings ? 'On' : 'Off'} />`;
  return html`
    <${Card} title="Automatic backups" actions=${badge}><${Resource} of=${resource}>${() => settings ? html`
      <${Facts} items=${[
        ['Runs', describeSchedule(settings.Schedule, settings.TimeZone)],
        backups?.IsAutomatic && ['Why', `Automatic: ${backups.Reason}. Each stack shows its own schedule.`],
        ['Stored on', settings.Target ?? 'Another node, chosen automatically'],
        ['Keeps', describeRetention(backups?.Retention ?? String(settings.Keep ?? DEFAULT_KEEP))],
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
