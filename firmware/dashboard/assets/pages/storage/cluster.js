// The backup of the whole cluster as one file.

import { download, upload } from '../../lib/api.js';
import { count, dateTime, sentence } from '../../lib/format.js';
import { nodes, services } from '../../lib/live.js';
import { useLeaveGuard } from '../../lib/router.js';
import { Button, Card, Checkbox, Dialog, Facts, FileField, FormDialog, html, Notice, useState } from '../../ui.js';
import { UploadProgress } from './cells.js';
import { checkedKey, KeyChoice, KeyFields } from './recovery-key.js';

/** @typedef {import('../../lib/types.js').View} View */

/** @type {(key: string | File) => Promise<Record<string, string>>} */
const keyHeader = async (key) => ({ 'Bramble-Recovery-Key': await checkedKey(key) });

/** @type {(props: {onClose: () => void}) => View} */
function DownloadDialog({ onClose }) {
  const [key, setKey] = useState('');
  const [skips, setSkips] = useState(false);
  const submit = async () => {
    const options = { method: 'POST', headers: await keyHeader(key), query: { 'skip-unavailable': skips } };
    await download('/bramble/cluster/backup', `cluster-${new Date().toISOString().slice(0, 10)}.backup`, options);
  };
  return html`<${FormDialog} title="Download cluster backup" submit="Download" disabled=${!key} onSubmit=${submit}
    onClose=${onClose}>
    <${KeyChoice} value=${key} onChange=${setKey} />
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
      <${Button} changes icon="download" onClick=${() => controls.open(DownloadDialog)}>Download cluster backup<//>
      <${Button} changes icon="upload" onClick=${() => controls.open(RestoreClusterDialog)}>Restore cluster<//>
    </div>
  </div><//>`;
}
