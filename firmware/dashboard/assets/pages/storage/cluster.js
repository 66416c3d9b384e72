// Backups of the whole cluster: the downloaded file, and the off-site repository.

import { download, get, post, request, saveFile, upload } from '../../lib/api.js';
import { bytes, count, dateTime, sentence } from '../../lib/format.js';
import { nodes, services } from '../../lib/live.js';
import { useLeaveGuard } from '../../lib/router.js';
import {
  Ago, Badge, Button, Card, Checkbox, Code, Dialog, Facts, FileField, FormDialog, html, Notice, Resource, SelectField,
  TextField, useResource, useState,
} from '../../ui.js';
import { UploadProgress } from './cells.js';
import { describeSchedule } from './schedule.js';

/** @typedef {import('../../lib/types.js').View} View */

const KEY_FILE_BYTES = 64 * 1024;
const OFFSITE_INTERVAL = 3000;
const KEY_ORIGINS = [
  { value: 'new', label: 'A new recovery key' },
  { value: 'own', label: 'A recovery key that I already have' },
];

/**
 * The node finds the key in a text or file, and detects typing errors.
 * @type {(key: string | File) => Promise<Record<string, string>>}
 */
async function keyHeader(key) {
  const file = new Blob([key]).slice(0, KEY_FILE_BYTES);
  const response = await request('/bramble/cluster/recovery-key/check', { method: 'POST', file });
  return { 'Bramble-Recovery-Key': await response.json() };
}

/** @type {(props: {value: string | File, onChange: (key: string | File) => void}) => View} */
function KeyFields({ value, onChange }) {
  return html`
    <${TextField} label="Recovery key" mono autocomplete="off" spellcheck=${false}
      value=${typeof value === 'string' ? value : ''} onInput=${onChange} />
    <${FileField} label="Or its file" onChange=${([file]) => onChange(file ?? '')} />`;
}

/**
 * Passes the key on only after the user has confirmed saving it.
 * @type {(props: {value: string, onChange: (key: string) => void}) => View}
 */
function NewKey({ value, onChange }) {
  // The resource reloads after a lost connection, which must not replace a key that is already saved.
  const [generated] = useState({ key: '' });
  const resource = useResource(async () => {
    generated.key ||= await post('/bramble/cluster/recovery-key');
    return generated.key;
  }, []);
  return html`<${Resource} of=${resource}>${(key) => html`
    <${Code} text=${key} />
    <div><${Button} icon="key-round" onClick=${() => saveFile(`${key}\n`, 'recovery-key.txt')}>Save as file<//></div>
    <${Checkbox} label="I have saved this key outside the cluster" checked=${value === key}
      hint="It is shown only now. The backup cannot be opened without it, and with it anyone can read your secrets."
      onChange=${(isSaved) => onChange(isSaved ? key : '')} />`}
  <//>`;
}

/** @type {(props: {onClose: () => void}) => View} */
function DownloadDialog({ onClose }) {
  const [origin, setOrigin] = useState('new');
  const [key, setKey] = useState('');
  const [skips, setSkips] = useState(false);
  const submit = async () => {
    const options = { method: 'POST', headers: await keyHeader(key), query: { 'skip-unavailable': skips } };
    await download('/bramble/cluster/backup', `cluster-${new Date().toISOString().slice(0, 10)}.backup`, options);
  };
  return html`<${FormDialog} title="Download cluster backup" submit="Download" disabled=${!key} onSubmit=${submit}
    onClose=${onClose}>
    <${SelectField} label="Encrypt with" value=${origin} options=${KEY_ORIGINS} onChange=${(chosen) => {
      setOrigin(chosen);
      setKey('');
    }} />
    <${origin === 'new' ? NewKey : KeyFields} value=${key} onChange=${setKey} />
    ${nodes().some(({ state }) => state !== 'ready') && html`
      <${Checkbox} label="Leave out images whose nodes are all down" checked=${skips} onChange=${setSkips} />`}
  <//>`;
}

/** @type {(props: {restored: any, onClose: () => void}) => View} */
function RestoredDialog({ restored, onClose }) {
  return html`<${Dialog} title="Cluster restored" onClose=${onClose}
    actions=${html`<${Button} kind="primary" onClick=${onClose}>Done<//>`}>
    <${Facts} items=${[
      ['Backup of', dateTime(restored.taken_at)],
      ['Restored', ['stack', 'service', 'image'].map((noun) => count(restored[`${noun}s`], noun)).join(', ')],
      restored.waiting_volumes.length > 0 && ['Volumes to restore next', restored.waiting_volumes.join(', ')],
    ]} />
    ${restored.warnings.map((warning) => html`<${Notice} tone="warning">${sentence(warning)}<//>`)}
  <//>`;
}

/** @type {(props: {onClose: () => void}) => View} */
function RestoreClusterDialog({ onClose }) {
  const [file, setFile] = useState(/** @type {?File} */ (null));
  const [key, setKey] = useState('');
  const [share, setShare] = useState(/** @type {?number} */ (null));
  const [restored, setRestored] = useState(null);
  useLeaveGuard(share !== null && share < 1);
  const restore = async () => {
    if (!file) return false;
    const options = { method: 'POST', headers: await keyHeader(key), onProgress: setShare };
    setRestored(await (await upload('/bramble/cluster/restore', file, options)).json());
    return false;
  };
  if (restored) return html`<${RestoredDialog} restored=${restored} onClose=${onClose} />`;
  return html`<${FormDialog} title="Restore cluster backup" submit="Restore" disabled=${!file || !key}
    onSubmit=${() => restore().finally(() => setShare(null))} onClose=${onClose}>
    <${Notice} tone=${services().length > 0 ? 'warning' : 'neutral'} title="This needs an empty cluster">
      It must have no services, secrets, configs or networks. Turn off what remains of the old cluster first.
    <//>
    <${FileField} label="Backup file" onChange=${([chosen]) => setFile(chosen)} />
    <${KeyFields} value=${key} onChange=${setKey} />
    <${UploadProgress} share=${share} work="Restoring" />
  <//>`;
}

/** @type {(props: {controls: import('./actions.js').Controls}) => View} */
export function ClusterBackup({ controls }) {
  return html`<${Card} title="Cluster backup"><div class="column">
    <p>One encrypted file with your stacks, secrets, settings and own images. It holds no volume data.</p>
    <div class="row">
      <${Button} icon="download" onClick=${() => controls.open(DownloadDialog)}>Download cluster backup<//>
      <${Button} icon="upload" onClick=${() => controls.open(RestoreClusterDialog)}>Restore cluster<//>
    </div>
  </div><//>`;
}

/** @type {(status: any) => import('./model.js').Status} */
function offsiteStatus({ Settings, Running, Error: error, Warnings, SucceededAt }) {
  if (!Settings) return { tone: 'neutral', label: 'Not set up' };
  if (Running) return { tone: 'busy', label: 'Running' };
  if (error) return { tone: 'bad', label: 'Failed' };
  if (Warnings.length > 0) return { tone: 'warning', label: 'Needs attention' };
  return SucceededAt ? { tone: 'good', label: 'Up to date' } : { tone: 'neutral', label: 'Scheduled' };
}

/** @type {() => View} */
export function Offsite() {
  const resource = useResource((signal) => get('/bramble/offsite', { signal }), [], { interval: OFFSITE_INTERVAL });
  const run = () => post('/bramble/offsite/run').then(resource.reload);
  const badge = resource.data && html`<${Badge} ...${offsiteStatus(resource.data)} />`;
  return html`<${Card} title="Off-site backups" actions=${badge}><div class="column">
    <${Resource} of=${resource}>${({ Settings, SucceededAt, AddedBytes, Running, Warnings }) => Settings ? html`
      <${Facts} items=${[
        ['Repository', Settings.Repository.Address],
        ['Runs', describeSchedule(Settings.Schedule, Settings.TimeZone)],
        ['Last backup', SucceededAt ? html`<${Ago} time=${SucceededAt} />, added ${bytes(AddedBytes)}` : 'None yet'],
      ]} />
      ${Warnings.map((warning) => html`<${Notice} tone="warning">${sentence(warning)}<//>`)}
      <div><${Button} icon="cloud-upload" disabled=${Running} onClick=${run}>Run now<//></div>` : html`
      <p>Encrypted copies of the cluster and its volumes, on a server or in cloud storage.</p>
      <p class="muted">Set them up with <code>bramble offsite enable</code>.</p>`}
    <//>
  </div><//>`;
}
