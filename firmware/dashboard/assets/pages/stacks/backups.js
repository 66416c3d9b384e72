// Backs up and restores whole stacks, on a stack's page and on the Storage page.

import { get, post, url } from '../../lib/api.js';
import { bytes, dateTime, sentence } from '../../lib/format.js';
import { hasStack, servicesOf } from '../../lib/live.js';
import { protectionOf, reloadProtection } from '../../lib/protection.js';
import { href, navigate } from '../../lib/router.js';
import {
  Button, Card, Checkbox, Empty, FormDialog, html, Notice, Progress, Resource, SelectField, Table, Tag, TextField,
  toast, useResource, useState,
} from '../../ui.js';
import { backupLocation, isDumpBackup, nodeOptions } from '../storage/model.js';
import { runStreamed, showWarnings } from '../storage/progress.js';
import { PresetField } from '../storage/schedule.js';
import { backupState } from '../storage/verification.js';
import { volumesOf } from './actions.js';
import { operationStarted } from './operations.js';
import { isReplaced, SharedData } from './shared-data.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('../../lib/api-types.js').StackBackup} StackBackup
 * @typedef {{value: string, label: string}} Option
 */

const LIST_INTERVAL = 60_000;
const PAGE_ROWS = 20;
const LOCATION_HINT = 'For example nas:home, pi-2/backups: or /mnt/backups.';
/** The node then chooses the target, and so continues the incremental backups there. */
const SCHEDULED = { value: '(scheduled)', label: 'Where its scheduled backups are stored' };

/**
 * The stack's own targets, then the nodes without its data, then those with it.
 * @type {(name: string, signal: AbortSignal) => Promise<Option[]>}
 */
async function targetsOf(name, signal) {
  const services = await Promise.all(servicesOf(name).map(({ id }) => get(url`/services/${id}`, { signal })));
  const own = new Set(services.flatMap(({ Spec }) => Spec.Labels?.['bramble.backup.to'] || []));
  const volumes = await volumesOf(name, signal);
  const nodes = nodeOptions().map(({ value, label }) => {
    const hasData = volumes.some(({ NodeID }) => NodeID === value);
    return { hasData, value: `${label}/backups:`, label: `Node ${label}${hasData ? ' (holds the data itself)' : ''}` };
  });
  nodes.sort((one, other) => Number(one.hasData) - Number(other.hasData));
  await reloadProtection();
  const hasPolicy = own.size === 0 && protectionOf(name)?.Backups.length;
  const usual = hasPolicy ? [SCHEDULED] : [...own].map((value) => ({ value, label: value }));
  return [...usual, ...nodes.filter(({ value }) => !own.has(value))];
}

/** @type {(props: {name: string, reload: () => unknown, onClose: () => void}) => View} */
function BackUpDialog({ name, reload, onClose }) {
  const targets = useResource((signal) => targetsOf(name, signal));
  const [chosen, setChosen] = useState(/** @type {?string} */ (null));
  const [progress, setProgress] = useState('');
  const target = chosen ?? targets.data?.[0]?.value ?? '';
  /** @type {() => Promise<void>} */
  const backUp = async () => {
    const to = target === SCHEDULED.value ? null : target.trim();
    const warnings = await runStreamed(url`/bramble/stacks/${name}/backups`, { query: { to } }, setProgress);
    reloadProtection();
    await reload();
    toast(`Backed up ${name}`);
    showWarnings(warnings);
  };
  return html`<${FormDialog} title="Back up ${name}" submit="Back up" disabled=${!target.trim()} onSubmit=${backUp}
    onClose=${onClose}>
    <p>This saves its data, files and secrets, by default without encryption. Its containers pause while the data is
      read or, for an incremental backup, only the files that change meanwhile.</p>
    <${Resource} of=${targets}>${(options) => html`<${PresetField} label="Store on" otherLabel="Location"
      hint=${LOCATION_HINT} options=${options} value=${target} onChange=${setChosen} />`}<//>
    ${progress && html`<${Progress} label=${progress} />`}
  <//>`;
}

/**
 * What a restore under the original name does. `kept` are the shared volumes that it leaves alone.
 * @type {(props: {backup: StackBackup, kept: string[], isEmpty: boolean}) => View}
 */
function RestoreEffect({ backup, kept, isEmpty }) {
  const { Stack: stack, CreatedAt, Volumes } = backup;
  const saved = new Set(Volumes.map((volume) => volume.Name));
  const volumes = [...saved].filter((volume) => !kept.includes(volume)).join(', ');
  const time = dateTime(CreatedAt);
  const wording = hasStack(stack) ? {
    title: `Changes since ${time} will be replaced`,
    start: 'restarts',
    data: `This replaces all data in ${volumes}. The replaced files go to the trash, where you can undo this.`,
  } : {
    title: `${stack} is installed again, as it was on ${time}`,
    start: 'is deployed',
    data: `Any files that are still in ${volumes} are replaced. They go to the trash, where you can undo this.`,
  };
  return html`<${Notice} tone="warning" title=${wording.title}>
    The stack ${wording.start} with the settings and images of the backup.
    ${volumes && ` ${wording.data}`}
    ${kept.length > 0 && ` It leaves ${kept.join(', ')} alone.`}
    ${!isEmpty && Volumes.some(isDumpBackup) && ' Changes to a database that loads a dump may be lost.'}
  <//>`;
}

/** @type {(props: {backup: StackBackup, location: string, onClose: () => void}) => View} */
function RestoreDialog({ backup, location, onClose }) {
  const { Stack: stack, Name, CreatedAt, Volumes } = backup;
  const [mode, setMode] = useState('original');
  const [copy, setCopy] = useState(`${stack}-copy`);
  const [progress, setProgress] = useState('');
  const [isEmpty, setEmpty] = useState(false);
  const [chosen, setChosen] = useState(/** @type {string[]} */ ([]));
  const source = { Backup: Name, Location: location || null };
  /** @type {import('../../lib/hooks.js').Resource<import('./shared-data.js').SharedVolume[]>} */
  const plan = useResource((signal) =>
    post(url`/bramble/stacks/${stack}/restore-plan`, { ...source, Overwrite: true }, { signal }));
  const isCopy = mode === 'copy';
  const name = isCopy ? copy.trim() : stack;
  const isTaken = isCopy && (name === stack || hasStack(name));
  /** @type {() => Promise<void>} */
  const restore = async () => {
    // The leader of an earlier release refuses even an empty list.
    const named = chosen.length > 0 ? chosen : undefined;
    const choice = isCopy ? { As: name } : { Overwrite: true, Empty: isEmpty, Replace: named };
    const body = { ...source, ...choice };
    await runStreamed(url`/bramble/stacks/${stack}/restore`, { body }, setProgress);
    operationStarted();
    navigate(href('stacks', name));
  };
  const modes = [
    { value: 'original', label: `The original, ${stack}` },
    { value: 'copy', label: 'A copy with another name' },
  ];
  const kept = (plan.data ?? []).filter((volume) => !isReplaced(volume, chosen)).map((volume) => volume.Name);
  return html`<${FormDialog} title="Restore ${stack}" submit="Restore" danger=${!isCopy}
    disabled=${isTaken || (!isCopy && plan.isLoading)} onSubmit=${restore} onClose=${onClose}>
    <${SelectField} label="Restore as" value=${mode} options=${modes} onChange=${setMode} />
    ${isCopy ? html`
      <${TextField} label="Name" required value=${copy} onInput=${setCopy}
        error=${isTaken ? 'Another stack has this name.' : undefined} />
      <${Notice} title="${stack} stays as it is">
        The copy has the data of ${dateTime(CreatedAt)} in its own volumes, and new port numbers. It has no routes,
        ${' '}backup schedule or Compose file.
      <//>` : html`
      ${Volumes.some(isDumpBackup) && html`<${Checkbox} label="Load dumps into empty volumes" checked=${isEmpty}
        hint="Use this if the current database is damaged or of a newer version." onChange=${setEmpty} />`}
      <${Resource} of=${plan}>${(shared) =>
        html`<${SharedData} volumes=${shared} chosen=${chosen} onChange=${setChosen} />`}<//>
      <${RestoreEffect} backup=${backup} kept=${kept} isEmpty=${isEmpty} />`}
    ${progress && html`<${Progress} label=${progress} />`}
  <//>`;
}

/** @type {(props: {location: string, onChange: (location: string) => void, onClose: () => void}) => View} */
function LocationDialog({ location, onChange, onClose }) {
  const [text, setText] = useState(location);
  return html`<${FormDialog} title="Search a location" submit="Search" onSubmit=${() => onChange(text.trim())}
    onClose=${onClose}>
    <${TextField} label="Location" mono value=${text} onInput=${setText}
      hint="${LOCATION_HINT} Leave it empty for all locations that this cluster has used." />
  <//>`;
}

/** @type {(props: {backups: StackBackup[], showsStack: boolean, onRestore: (backup: StackBackup) => void}) => View} */
function BackupTable({ backups, showsStack, onRestore }) {
  const [limit, setLimit] = useState(PAGE_ROWS);
  /** @type {(backup: StackBackup) => View} */
  const stack = ({ Stack }) => hasStack(Stack)
    ? html`<a class="strong" href=${href('stacks', Stack, 'backups')}>${Stack}</a>`
    : html`<span class="row"><span class="strong">${Stack}</span><${Tag}>Removed<//></span>`;
  /** @type {(backup: StackBackup) => View} */
  const restore = (backup) =>
    html`<${Button} changes small icon="archive-restore" onClick=${() => onRestore(backup)}>Restore<//>`;
  const columns = [
    showsStack && { title: 'Stack', cell: stack },
    { title: 'Created', cell: (backup) => dateTime(backup.CreatedAt) },
    { title: 'Revision', wide: true, cell: (backup) => backup.Revision ?? '–' },
    { title: 'Volumes', wide: true, cell: (backup) => backup.Volumes.length },
    { title: 'Location', cell: backupLocation },
    { title: 'Size', align: 'end', cell: ({ Volumes }) => bytes(Volumes.reduce((sum, { Bytes }) => sum + Bytes, 0)) },
    { title: 'Status', cell: ({ Snapshots }) => backupState(Object.values(Snapshots ?? {})) },
    { title: 'Actions', actions: true, cell: restore },
  ];
  const empty = html`<${Empty} icon="archive" title="No stack backups found">
    Choose Back up now${showsStack && ' on the Backups tab of a stack'}, or schedule backups of its volumes.
  <//>`;
  return html`
    <${Table} label="Stack backups" rows=${backups.slice(0, limit)} columns=${columns} empty=${empty}
      rowKey=${(backup) => `${backup.Location} ${backup.Name}`} />
    ${backups.length > limit && html`<div class="card-body">
      <${Button} onClick=${() => setLimit(limit + PAGE_ROWS)}>Show older stack backups<//>
    </div>`}`;
}

/** The backups of the stack `name`, or of all stacks. @type {(props: {name?: string}) => View} */
export function StackBackups({ name }) {
  const [location, setLocation] = useState('');
  const [dialog, setDialog] = useState(/** @type {View} */ (null));
  const query = { stack: name, location: location || null };
  const list = useResource((signal) => get('/bramble/stack-backups', { query, signal }), [name, location], {
    interval: LIST_INTERVAL,
  });
  /** @type {(component: Function, props: object) => void} */
  const open = (component, props) => setDialog(html`<${component} ...${props} onClose=${() => setDialog(null)} />`);
  const actions = html`
    <${Button} icon="search" onClick=${() => open(LocationDialog, { location, onChange: setLocation })}>
      Search a location
    <//>
    ${name && html`<${Button} changes icon="folder" href=${href('stacks', name, 'files')}>Get a file back<//>`}
    ${name && html`<${Button} changes icon="archive" onClick=${() => open(BackUpDialog, { name, reload: list.reload })}>
      Back up now
    <//>`}`;
  return html`
    ${list.data?.Warnings.length > 0 && html`<${Notice} tone="warning" title="Some stack backups may be missing">
      ${list.data.Warnings.map(sentence).join(' ')}
    <//>`}
    <${Card} flush title=${location ? `Stack backups in ${location}` : 'Stack backups'} actions=${actions}
      description="Each has an application's data and settings at one moment.">
      <${Resource} of=${list}>${({ Backups }) => html`<${BackupTable} backups=${Backups} showsStack=${!name}
        onRestore=${(backup) => open(RestoreDialog, { backup, location })} />`}<//>
    <//>
    ${dialog}`;
}
