// Sets up off-site backups. Credentials travel only in the request's body, and the node never returns them.

import { clusterZone, initialZone } from '../../../lib/live.js';
import { Checkbox, FormDialog, html, Notice, Progress, SelectField, TextField, toast, useState } from '../../../ui.js';
import { useFields } from '../../settings/editing.js';
import { runStreamed } from '../progress.js';
import { checkedKey, KeyChoice } from '../recovery-key.js';
import { DAILY, ScheduleField } from '../schedule.js';

/** @import {View} from '../../../lib/types.js' */
/** @import {Settings} from '../offsite.js' */
/** @typedef {Record<string, string>} Values */
/** @typedef {(name: string) => object} Bind */

const MIB = 1 << 20;
/** The status names the release's own image, which must not become a choice that outlives the release. */
const DEFAULT_IMAGE = /^restic\/restic:[\d.]+@sha256:/;
const PASSWORD_IN_ADDRESS = /(^|:)\/\/[^/@:]*:.*@/;
const SECRET = { type: 'password', autocomplete: 'new-password' };
const KEY_TEXT = { required: true, multiline: true, mono: true };

/**
 * A field whose name is in upper case is one of restic's environment variables.
 * @type {Record<string, {label: string, example: string, fields: Record<string, object>}>}
 */
const BACKENDS = {
  s3: {
    label: 'S3 storage',
    example: 's3.example.org/bucket',
    fields: {
      AWS_ACCESS_KEY_ID: { label: 'Access key ID', required: true },
      AWS_SECRET_ACCESS_KEY: { label: 'Secret access key', required: true, ...SECRET },
    },
  },
  sftp: {
    label: 'SFTP server',
    example: 'user@host:path or //user@host:port/path',
    fields: {
      sshKey: { label: 'Private SSH key', hint: 'Without a passphrase.', ...KEY_TEXT },
      knownHosts: { label: 'Server’s public keys', hint: 'The output of ssh-keyscan HOST.', ...KEY_TEXT },
    },
  },
  rest: {
    label: 'restic REST server',
    example: 'https://backup.example.org/home',
    fields: { RESTIC_REST_USERNAME: { label: 'User name' }, RESTIC_REST_PASSWORD: { label: 'Password', ...SECRET } },
  },
  other: { label: 'Another restic backend', example: 'b2:bucket:path', fields: {} },
};

/** @type {(settings?: ?Settings) => Values} */
function initialValues(settings) {
  const { Address = '', Image = '', MemoryBytes = 256 * MIB } = settings?.Repository ?? {};
  const credentials = Object.values(BACKENDS).flatMap(({ fields }) => Object.keys(fields));
  return {
    ...Object.fromEntries([...credentials, 'variables', 'authority'].map((name) => [name, ''])),
    address: Address.replace(/(?<=:\/\/)[^/@]*:\*\*\*@/, ''),
    zone: settings ? (settings.TimeZone ?? '') : initialZone(),
    keep: String(settings?.Keep ?? 7),
    weeks: String(settings?.KeepWeekly ?? 4),
    pause: String(settings?.MaxPauseSeconds ?? 300),
    exclude: settings?.Exclude.join('\n') ?? '',
    image: DEFAULT_IMAGE.test(Image) ? '' : Image,
    memory: String(Math.ceil(MemoryBytes / MIB)),
  };
}

/** An error quotes nothing, because the line may be a password. @type {(text: string) => string[][]} */
function parseVariables(text) {
  return text.split('\n').flatMap((line, index) => {
    if (/^\s*(#|$)/.test(line)) return [];
    const [, name, value] = line.trim().match(/^(?:export\s+)?([\w.-]+)\s*=\s*(.*)$/) ?? [];
    if (!name) throw new Error(`line ${index + 1} of the environment variables is invalid: expected NAME=value`);
    return [[name, value.replace(/^(["'])(.*)\1$/, '$2')]];
  });
}

/** @type {(backend: string, values: Values) => object} */
function repositoryOf(backend, values) {
  const address = values.address.trim();
  const own = Object.keys(BACKENDS[backend].fields).filter((name) => /^[A-Z]/.test(name) && values[name]);
  return {
    Address: backend === 'other' || address.startsWith(`${backend}:`) ? address : `${backend}:${address}`,
    Environment: Object.fromEntries([...parseVariables(values.variables), ...own.map((it) => [it, values[it]])]),
    // OpenSSH rejects a key without its last line break.
    ...(backend === 'sftp' && { SshKey: `${values.sshKey.trim()}\n`, KnownHosts: `${values.knownHosts.trim()}\n` }),
    CaCertificate: values.authority,
    Image: values.image.trim(),
    MemoryBytes: Number(values.memory) * MIB,
  };
}

/** @type {(props: {bind: Bind}) => View} */
const Variables = ({ bind }) => html`<${TextField} label="Environment variables" multiline mono ...${bind('variables')}
  hint="restic’s variables for the backend, one NAME=value per line. Nothing is expanded." />`;

/** @type {(props: {bind: Bind, backend: string}) => View} */
function MoreOptions({ bind, backend }) {
  /** A closed section would hide why the form is not sent. @type {(event: any) => void} */
  const reveal = (event) => {
    event.currentTarget.open = true;
  };
  return html`<details onInvalidCapture=${reveal}><summary>More options</summary><div class="column">
    <${TextField} label="Leave out" multiline mono hint="One volume name or bind source per line."
      ...${bind('exclude')} />
    <${TextField} label="Longest pause of a service (seconds)" type="number" min="1" max="86400" required
      hint="After that, the service resumes and the backup fails." ...${bind('pause')} />
    ${backend !== 'other' && html`<${Variables} bind=${bind} />`}
    <${TextField} label="Certificate authority" multiline mono hint="In PEM format, for a private HTTPS server."
      ...${bind('authority')} />
    <${TextField} label="Image with restic" mono hint="Empty is the official one. The image gets the recovery key."
      ...${bind('image')} />
    <${TextField} label="Memory limit (MiB)" type="number" min="128" required ...${bind('memory')} />
  </div></details>`;
}

/** @type {(props: {bind: Bind, isAppendOnly: boolean, onAppendOnly: (checked: boolean) => void}) => View} */
const Retention = ({ bind, isAppendOnly, onAppendOnly }) => html`
  <${Checkbox} label="Never delete backups" hint="For append-only credentials." checked=${isAppendOnly}
    onChange=${onAppendOnly} />
  ${!isAppendOnly && html`
    <${TextField} label="Recent backups to keep" type="number" min="1" max="1000" required ...${bind('keep')} />
    <${TextField} label="Weekly backups to keep" type="number" min="0" max="1000" required ...${bind('weeks')} />`}`;

/** @type {(props: {settings?: ?Settings, onSaved: () => unknown, onClose: () => void}) => View} */
export function OffsiteDialog({ settings: current, onSaved, onClose }) {
  const [settings] = useState(current);
  const scheme = settings?.Repository.Address.split(':')[0] ?? 's3';
  const [backend, setBackend] = useState(Object.hasOwn(BACKENDS, scheme) ? scheme : 'other');
  const [values, bind] = useFields(initialValues(settings));
  const [schedule, setSchedule] = useState(settings?.Schedule ?? DAILY);
  const [isAppendOnly, setAppendOnly] = useState(settings?.AppendOnly ?? false);
  const [key, setKey] = useState(/** @type {string | File} */ (''));
  const [progress, setProgress] = useState('');
  const hasPassword = PASSWORD_IN_ADDRESS.test(values.address.trim());
  /** @type {() => Promise<void>} */
  const enable = async () => {
    const body = {
      Repository: { ...repositoryOf(backend, values), RecoveryKey: await checkedKey(key) },
      Schedule: schedule.trim(),
      TimeZone: values.zone.trim(),
      Keep: Number(values.keep),
      KeepWeekly: Number(values.weeks),
      AppendOnly: isAppendOnly,
      MaxPauseSeconds: Number(values.pause),
      Exclude: values.exclude.split('\n').map((line) => line.trim()).filter(Boolean),
    };
    setProgress('Opening the repository…');
    await runStreamed('/bramble/offsite/enable', { body }, setProgress);
    await onSaved();
    toast('Off-site backups are on, and a backup has started');
  };
  return html`<${FormDialog} title="${settings ? 'Change' : 'Set up'} off-site backups" submit="Save and back up" wide
    disabled=${!key || hasPassword} onSubmit=${enable} onClose=${onClose}>
    <${Notice} title="Keep the address, its credentials and the recovery key outside the cluster">
      ${settings
        ? 'The cluster never shows them, so enter the credentials, the key and any variables or certificate again.'
        : 'You need all three to restore after the cluster is lost.'}
    <//>
    <div class="split">
      <div class="column">
        <${SelectField} label="Kind of storage" value=${backend} onChange=${setBackend}
          options=${Object.entries(BACKENDS).map(([value, { label }]) => ({ value, label }))} />
        <${TextField} label="Address" mono required hint="For example ${BACKENDS[backend].example}"
          ...${bind('address')}
          error=${hasPassword ? 'Enter the user name and password separately, not in the address.' : undefined} />
        ${Object.entries(BACKENDS[backend].fields).map(([name, field]) =>
          html`<${TextField} key=${name} ...${field} ...${bind(name)} />`)}
        ${backend === 'other' && html`<${Variables} bind=${bind} />`}
        <${KeyChoice} initial=${settings ? 'own' : 'new'} value=${key} onChange=${setKey}
          hint="An existing repository needs the key that it was created with." />
      </div>
      <div class="column">
        <${ScheduleField} value=${schedule} onChange=${setSchedule} />
        <${TextField} label="Time zone" placeholder=${clusterZone()} ...${bind('zone')} />
        <${Retention} bind=${bind} isAppendOnly=${isAppendOnly} onAppendOnly=${setAppendOnly} />
        <${MoreOptions} bind=${bind} backend=${backend} />
      </div>
    </div>
    ${progress && html`<${Progress} label=${progress} />`}
  <//>`;
}
