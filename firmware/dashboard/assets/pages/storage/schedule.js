// Sets up scheduled backups. A deployment replaces a service's labels, so in a stack with stored files
// they go into a Compose file of their own, which is merged with the others.

import { get, post, url } from '../../lib/api.js';
import { clusterZone, initialZone, service, stacks } from '../../lib/live.js';
import { href } from '../../lib/router.js';
import {
  Button, Code, confirm, Dialog, FormDialog, html, Notice, Resource, SelectField, TextField, toast, useResource,
  useState,
} from '../../ui.js';
import { updateService } from '../services/spec.js';
import { toBase64 } from '../stacks/encoding.js';
import { Plan } from '../stacks/plan.js';
import { nodeOptions } from './model.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('./model.js').VolumeDialogProps} VolumeDialogProps
 * @typedef {Record<string, string>} Labels
 * @typedef {{name: string, key: string, file: string, base: number, sources: any}} StackFiles
 * @typedef {{name: string, labels: Labels, stack?: StackFiles}} Owner
 */

const [WHEN, TARGET, KEEP, ZONE] = ['bramble.backup', 'bramble.backup.to', 'bramble.backup.keep', 'bramble.time-zone'];
export const DAILY = '0 3 * * *';
export const AUTOMATIC = 'auto';
const CRON_HINT = 'Minute, hour, day, month and weekday.';
const PRESETS = [
  { value: '@hourly', label: 'Every hour' },
  { value: DAILY, label: 'Every day at 03:00' },
  { value: '0 3 * * 0', label: 'Every Sunday at 03:00' },
];

/** @type {(when: string) => string} */
export const scheduleLabel = (when) => PRESETS.find(({ value }) => value === when)?.label ?? when;

/** @type {(when: string, zone: ?string) => string} */
export const describeSchedule = (when, zone) => `${scheduleLabel(when)} (${zone || clusterZone()})`;

/** @type {Record<string, string>} */
const TIERS = { h: ' hourly', d: ' daily', w: ' weekly', m: ' monthly', ',': ', ' };

/** @type {(retention: string) => string} */
export const describeRetention = (retention) =>
  `The last ${retention.replace(/[hdwm,]/g, (tier) => TIERS[tier])}`;

/** @type {(name: string, signal?: AbortSignal) => Promise<Owner>} */
async function loadOwner(name, signal) {
  const labels = (await get(url`/services/${name}`, { signal })).Spec.Labels ?? {};
  const stack = labels['com.docker.stack.namespace'];
  const base = stack && (await get(url`/bramble/stacks/${stack}/history`, { signal })).at(-1)?.Revision;
  if (!base) return { name, labels };
  const key = name.slice(stack.length + 1);
  const sources = await get(url`/bramble/stacks/${stack}/export`, { query: { revision: base }, signal });
  if (!sources.Compose) return { name, labels };
  return { name, labels, stack: { name: stack, key, file: `backup.${key}.yaml`, base, sources } };
}

/**
 * JSON strings are valid YAML, and `$$` is Compose's literal dollar sign.
 * @type {(key: string, labels: Labels) => string}
 */
function composeFile(key, labels) {
  const entries = Object.entries(labels).map(([label, value]) => `        ${label}: ${JSON.stringify(value)}\n`);
  return `services:\n  ${JSON.stringify(key)}:\n    deploy:\n      labels:\n${entries.join('')}`.split('$').join('$$');
}

/** @type {(stack: StackFiles, labels: ?Labels) => Promise<boolean>} */
async function saveInStack({ name, key, file, base, sources }, labels) {
  sources.ComposeFiles = sources.ComposeFiles.filter((other) => other !== file);
  delete sources.Files[file];
  delete sources.Attributes[file];
  if (labels) {
    sources.ComposeFiles.push(file);
    sources.Files[file] = toBase64(new TextEncoder().encode(composeFile(key, labels)));
  }
  const path = url`/bramble/stacks/${name}`;
  const query = { base, 'resolve-image': 'changed' };
  const plan = await post(path, sources, { query: { ...query, 'dry-run': true } });
  const changesMore = plan.Changes.some(({ Differences }) =>
    Differences.length === 0 || Differences.some(({ Field }) => !/bramble\.(backup|time-zone)/.test(Field)));
  const isStopped = stacks().some((stack) => stack.name === name && stack.is_stopped);
  const isAccepted = !(changesMore || isStopped) || await confirm({
    title: `Deploy ${name} again?`,
    message: html`<div class="column">
      <p>Saving deploys the stack's files, which changes more than the schedule.</p>
      <${Plan} plan=${plan} />
    </div>`,
    action: 'Deploy',
  });
  if (isAccepted) await post(path, sources, { query });
  return isAccepted;
}

/**
 * Sets or removes a service's schedule, and returns whether the user went through with it.
 * @type {(name: string, labels: ?Labels) => Promise<boolean>}
 */
async function save(name, labels) {
  if (labels) await post('/bramble/backups/check', labels);
  // Read again: the stack may have been deployed while the dialog was open.
  const { stack } = await loadOwner(name);
  if (stack) return saveInStack(stack, labels);
  await updateService(name, (spec) => {
    const kept = Object.entries(spec.Labels ?? {}).filter(([label]) => ![WHEN, TARGET, KEEP].includes(label));
    spec.Labels = { ...Object.fromEntries(kept), ...labels };
  });
  return true;
}

/**
 * A list of common values, with a text field for any other.
 * @type {(props: {label: string, otherLabel: string, hint: string, options: {value: string, label: string}[],
 *   value: string, onChange: (value: string) => void}) => View}
 */
export function PresetField({ label, otherLabel, hint, options, value, onChange }) {
  const [isOther, setOther] = useState(!options.some((option) => option.value === value));
  return html`
    <${SelectField} label=${label} value=${isOther ? '' : value} options=${[...options, { value: '', label: 'Other' }]}
      onChange=${(chosen) => {
        setOther(chosen === '');
        if (chosen) onChange(chosen);
      }} />
    ${isOther && html`
      <${TextField} label=${otherLabel} hint=${hint} mono required value=${value} onInput=${onChange} />`}`;
}

/** @type {(props: {value: string, onChange: (when: string) => void}) => View} */
export const ScheduleField = (props) =>
  html`<${PresetField} label="When" otherLabel="Cron expression" hint=${CRON_HINT} options=${PRESETS} ...${props} />`;

/** @type {(props: {value: string, onChange: (when: string) => void}) => View} */
export const PolicyScheduleField = (props) => html`<${ScheduleField} ...${props}
  options=${[{ value: AUTOMATIC, label: 'Automatic: hourly or nightly' }, ...PRESETS]} />`;

/** @type {(volume: import('./model.js').Volume) => {value: string, label: string}[]} */
const targetOptions = (volume) =>
  nodeOptions(volume.NodeID).map(({ label }) => ({ value: `${label}/backups:`, label: `Node ${label}` }));

/** @type {(volume: import('./model.js').Volume, labels: Labels) => Labels} */
function initialLabels(volume, labels) {
  // A new time zone would shift an existing schedule.
  const hasSchedule = labels[WHEN] || labels['bramble.schedule'];
  return {
    [WHEN]: labels[WHEN] ?? DAILY,
    [TARGET]: labels[TARGET] ?? targetOptions(volume)[0]?.value ?? '',
    [KEEP]: labels[KEEP] ?? '7',
    [ZONE]: labels[ZONE] ?? (hasSchedule ? '' : initialZone()),
  };
}

/** @type {(props: VolumeDialogProps & {owner: Owner}) => View} */
function ScheduleForm({ volume, storage, owner, onClose }) {
  const [labels, setLabels] = useState(initialLabels(volume, owner.labels));
  /** @type {(label: string) => (value: string) => void} */
  const set = (label) => (value) => setLabels((current) => ({ ...current, [label]: value }));
  const covered = storage.Volumes.filter(({ Services }) => Services.includes(owner.name)).map(({ Name }) => Name);
  const isOff = labels[WHEN] === 'off';
  const submit = async () => {
    const isSaved = await save(owner.name, isOff ? null : labels);
    if (isSaved) toast(isOff ? `Turned off the backups of ${owner.name}` : `Scheduled backups of ${owner.name}`);
    return isSaved;
  };
  return html`<${FormDialog} title="Schedule backups" submit="Save schedule" onSubmit=${submit} onClose=${onClose}>
    <p>The schedule belongs to ${owner.name} and covers ${[...new Set(covered)].join(', ')}.</p>
    <${PresetField} label="When" otherLabel="Cron expression" hint=${CRON_HINT}
      options=${owner.labels[WHEN] ? [...PRESETS, { value: 'off', label: 'Never' }] : PRESETS}
      value=${labels[WHEN]} onChange=${set(WHEN)} />
    ${isOff ? html`<${Notice} tone="warning">No further backups are made. The stored ones stay.<//>` : html`
      <${PresetField} label="Store on" otherLabel="Location" options=${targetOptions(volume)}
        hint="A share's volume such as nas:home, or a directory such as /mnt/backups. Use another disk than the data's."
        value=${labels[TARGET]} onChange=${set(TARGET)} />
      <div class="column">
        <${TextField} label="Backups to keep" required hint="A number, or tiers such as 24h,7d,4w,12m. Others are deleted."
          value=${labels[KEEP]} onInput=${set(KEEP)} />
        <${TextField} label="Time zone" placeholder=${clusterZone()} value=${labels[ZONE]} onInput=${set(ZONE)} />
      </div>`}
    ${service(owner.name)?.stack && html`<p class="muted small">
      ${owner.stack && `Saved in the stack as ${owner.stack.file}. `}
      If you deploy this stack from a computer, add the labels to its files there too.
    </p>`}
  <//>`;
}

/**
 * Whether the schedule is the user's own work, which a generated file must not override.
 * @type {(owner: Owner) => boolean}
 */
const isSetElsewhere = ({ stack, labels }) =>
  stack !== undefined && WHEN in labels && !stack.sources.ComposeFiles.includes(stack.file);

/** @type {(props: VolumeDialogProps) => View} */
export function ScheduleDialog(props) {
  const { volume, onClose } = props;
  const name = volume.Schedule?.Service ?? volume.Services[0];
  const owner = useResource((signal) => loadOwner(name, signal), [name]);
  if (owner.data && !isSetElsewhere(owner.data)) return html`<${ScheduleForm} ...${props} owner=${owner.data} />`;
  return html`<${Dialog} title="Schedule backups" onClose=${onClose}>
    <${Resource} of=${owner}>${(data) => html`
      <p>To change this schedule, edit these labels in the Compose file of ${data.stack.name}.</p>
      <${Code} text=${composeFile(data.stack.key, initialLabels(volume, data.labels))} />
      <div><${Button} kind="primary" href=${href('stacks', data.stack.name, 'edit')}>Edit stack<//></div>`}
    <//>
  <//>`;
}
