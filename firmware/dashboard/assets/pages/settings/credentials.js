// Client credentials for the command line and for monitoring.

import { del, request, saveFile, url } from '../../lib/api.js';
import { byName } from '../../lib/format.js';
import {
  Ago, Badge, Button, Card, Code, confirm, Dialog, Empty, FormDialog, html, Notice, SelectField, Table, Tabs, TextField,
  useState,
} from '../../ui.js';
import { date, DialogButton, useFields } from './editing.js';

/** @import {View} from '../../lib/types.js' */
/** @import {EditorProps} from './editing.js' */
/** @typedef {import('../../lib/api-types.js').ListedCredential} Credential */
/** @typedef {{name: string, scope: string, archive: Blob}} Issued */

const SCOPES = {
  full: { label: 'Full access', hint: "Administers the cluster, and can read any node's disk." },
  read: { label: 'Read-only', hint: 'Reads state, logs, configs and environment variables, but not secrets.' },
  metrics: { label: 'Metrics only', hint: 'Reads only the Prometheus metrics.' },
};
const SHELLS = [{ id: 'unix', label: 'macOS and Linux' }, { id: 'windows', label: 'Windows PowerShell' }];

/** @type {(credential: Credential) => string} */
function scopeLabel({ is_metrics_only, is_read_only }) {
  if (is_metrics_only) return SCOPES.metrics.label;
  return is_read_only ? SCOPES.read.label : SCOPES.full.label;
}

/** @type {(name: string) => string} */
const archiveName = (name) => `bramble-${name}.tar`;

/** @type {(props: {credentials: Credential[], port: number, onSaved: () => unknown}) => View} */
export function Credentials({ credentials, port, onSaved }) {
  /** @type {(credential: Credential) => Promise<boolean>} */
  const revoke = ({ id, name }) => confirm({
    title: `Revoke ${name}?`,
    losses: [`Every program that uses ${name} loses access at once, and its connections close`],
    action: 'Revoke',
    run: () => del(url`/bramble/accesses/${id}`).finally(onSaved),
  });
  const columns = [
    { title: 'Name', cell: (it) => html`<span class="strong">${it.name}</span>` },
    { title: 'Permissions', cell: scopeLabel },
    { title: 'Created', wide: true, cell: (it) => html`<${Ago} time=${it.created_at} />` },
    {
      title: 'Expires',
      cell: (it) => (it.has_expired ? html`<${Badge} tone="warning" label="Expired" />` : date(it.expires_at)),
    },
    {
      title: 'Actions',
      actions: true,
      cell: (it) => html`<${Button} changes small onClick=${() => revoke(it)}>Revoke<//>`,
    },
  ];
  const create = html`<${DialogButton} dialog=${CreateDialog} icon="plus" port=${port} onSaved=${onSaved}>
    Create credentials
  <//>`;
  const empty = html`<${Empty} icon="terminal" title="No client credentials">
    Create one set per computer, so that you can revoke each separately.
  <//>`;
  return html`<${Card} flush title="Client credentials" actions=${create}
    description="For the docker and bramble commands on your computer, and for Prometheus.">
    <${Table} label="Client credentials" rows=${[...credentials].sort(byName)} rowKey=${({ id }) => id}
      columns=${columns} empty=${empty} />
  <//>`;
}

/** @type {(props: EditorProps & {port: number}) => View} */
function CreateDialog({ port, onSaved, onClose }) {
  const [values, bind] = useFields({ name: '', days: '365' });
  const [scope, setScope] = useState('full');
  const [issued, setIssued] = useState(/** @type {Issued | null} */ (null));
  /** @type {() => Promise<boolean>} */
  const create = async () => {
    const name = values.name.trim();
    const response = await request(scope === 'metrics' ? '/bramble/metrics/credentials' : '/bramble/accesses', {
      method: 'POST',
      headers: { accept: 'application/x-tar' },
      body: { name, days: Number(values.days), is_read_only: scope !== 'full' },
    });
    const archive = await response.blob();
    saveFile(archive, archiveName(name));
    setIssued({ name, scope, archive });
    onSaved();
    return false;
  };
  if (issued) return html`<${Instructions} ...${issued} port=${port} onClose=${onClose} />`;
  return html`<${FormDialog} title="Create client credentials" submit="Create and download" onSubmit=${create}
    onClose=${onClose}>
    <${TextField} label="Name" required maxlength="63" placeholder="laptop" hint="Letters, digits and hyphens."
      ...${bind('name')} />
    <${SelectField} label="Permissions" value=${scope} onChange=${setScope} hint=${SCOPES[scope].hint}
      options=${Object.entries(SCOPES).map(([value, { label }]) => ({ value, label }))} />
    <${TextField} label="Valid for (days)" type="number" required min="1" max="3653" ...${bind('days')} />
  <//>`;
}

/**
 * The commands that install credentials. The node accepts only names that need no quoting.
 * @type {(name: string, port: number, isWindows: boolean) => string}
 */
function setupCommands(name, port, isWindows) {
  /** @type {(...parts: string[]) => string} */
  const inHome = (...parts) => ['$HOME', ...parts].join(isWindows ? '\\' : '/');
  const files = ['ca', 'cert', 'key'].map((file) => `${file}=${inHome('.bramble', name, `${file}.pem`)}`);
  return [
    `mkdir ${isWindows ? '-Force' : '-p'} "${inHome('.bramble', name)}"`,
    `tar -xf "${inHome('Downloads', archiveName(name))}" -C "${inHome('.bramble', name)}"`,
    `docker context create bramble-${name} --docker "host=tcp://${location.hostname}:${port},${files.join(',')}"`,
    `docker --context bramble-${name} node ls`,
  ].join('\n');
}

/** @type {(props: Issued & {port: number, onClose: () => void}) => View} */
function Instructions({ name, scope, archive, port, onClose }) {
  const [shell, setShell] = useState(navigator.userAgent.includes('Windows') ? 'windows' : 'unix');
  const actions = html`
    <${Button} icon="download" onClick=${() => saveFile(archive, archiveName(name))}>Download again<//>
    <${Button} kind="primary" onClick=${onClose}>Done<//>`;
  const metrics = html`
    <p>Give Prometheus the files <code>ca.pem</code>, <code>cert.pem</code> and <code>key.pem</code>, and scrape:</p>
    <${Code} text="https://${location.hostname}:${port}/metrics/cluster" />`;
  const docker = html`
    <${Tabs} label="Operating system" current=${shell} tabs=${SHELLS} onSelect=${setShell} />
    <${Code} text=${setupCommands(name, port, shell === 'windows')} />
    <p class="muted">You need only the Docker CLI.</p>`;
  return html`<${Dialog} wide title="Set up ${name}" actions=${actions} onClose=${onClose}>
    <${Notice} title="Keep ${archiveName(name)} private.">
      The cluster keeps no copy, so you cannot download it after you close this dialog.
    <//>
    ${scope === 'metrics' ? metrics : docker}
  <//>`;
}
