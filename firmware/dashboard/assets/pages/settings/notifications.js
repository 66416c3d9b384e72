// Notification channels and their delays. The node never returns a channel's address or login.

import { del, get, post, url } from '../../lib/api.js';
import {
  Button, Card, confirm, Empty, Facts, FormDialog, html, Notice, Resource, SelectField, Table, TextField, toast,
  useResource, useState,
} from '../../ui.js';
import { DialogButton, splitList, useFields } from './editing.js';

/** @import {View} from '../../lib/types.js' */
/** @import {EditorProps} from './editing.js' */
/** @typedef {import('../../lib/api-types.js').ListedChannel} Channel */

const POLLING = { interval: 5_000 };
/** @type {Record<string, {label: string, field: string, example: string, hint: string}>} */
const KINDS = {
  ntfy: {
    label: 'Push message (ntfy)',
    field: 'Topic URL',
    example: 'https://ntfy.sh/your-secret-topic',
    hint: 'Subscribe to the same topic in the ntfy app. Anyone who guesses its name can read it, so choose a long one.',
  },
  email: {
    label: 'Email',
    field: 'Mail server',
    example: 'smtp.example.com:587',
    hint: 'The outgoing (SMTP) server of your email provider.',
  },
  webhook: {
    label: 'Webhook',
    field: 'URL',
    example: 'https://example.com/hook',
    hint: 'It receives each message as JSON.',
  },
  ping: {
    label: 'Dead-man ping',
    field: 'Ping URL',
    example: 'https://hc-ping.com/your-check',
    hint: 'The cluster requests it regularly. A service such as Healthchecks.io alerts you when the requests stop.',
  },
};
const DELAYS = [
  { key: 'notify.delay', label: 'Report a problem after', preset: '2m' },
  { key: 'notify.resolve-delay', label: 'Report a recovery after', preset: '5m' },
  { key: 'notify.ping-interval', label: 'Ping every', preset: '5m' },
];
const LINK = 'notify.dashboard-url';

/** @type {() => View} */
export function Notifications() {
  const paths = ['/bramble/notifications', '/bramble/settings'];
  const resource = useResource((signal) => Promise.all(paths.map((path) => get(path, { signal }))), [], POLLING);
  return html`<${Resource} of=${resource}>${([{ Channels, Warnings, DashboardUrl }, { Values }]) => html`
    ${Warnings.map((text) => html`<${Notice} key=${text} tone="warning">${text}<//>`)}
    ${Channels.filter((it) => it.Error).map((it) => html`
      <${Notice} key=${it.Name} tone="bad" title="Channel ${it.Name} is failing">
        <p>Check its server, then press Test. If its address or login has changed, remove it and add it again.</p>
        <p class="small">Error: ${it.Error}</p>
      <//>`)}
    <${ChannelList} channels=${Channels} onSaved=${resource.reload} />
    <${Card} title="Timing and links" description="A problem that ends within the delay sends nothing."
      actions=${html`<${DialogButton} dialog=${TimingDialog} values=${Values} onSaved=${resource.reload}>Change<//>`}>
      <${Facts} items=${[
        ...DELAYS.map(({ key, label, preset }) => [label, Values[key] ?? preset]),
        ['Links open', DashboardUrl],
      ]} />
    <//>`}<//>`;
}

/** @type {(props: {channels: Channel[], onSaved: () => unknown}) => View} */
function ChannelList({ channels, onSaved }) {
  /** @type {(channel: Channel) => Promise<void>} */
  const test = async ({ Name }) => {
    await post(url`/bramble/notifications/${Name}/test`).finally(onSaved);
    toast(`A test was sent to ${Name}.`);
  };
  /** @type {(channel: Channel) => Promise<boolean>} */
  const remove = ({ Name }) => confirm({
    title: `Remove the channel ${Name}?`,
    message: 'Nothing more is sent to it, including messages that are still waiting.',
    action: 'Remove',
    run: () => del(url`/bramble/notifications/${Name}`).finally(onSaved),
  });
  const columns = [
    { title: 'Name', cell: (it) => html`<span class="strong">${it.Name}</span>` },
    { title: 'Type', wide: true, cell: (it) => KINDS[it.Kind]?.label ?? it.Kind },
    { title: 'Status', cell: (it) => (it.Error && 'Failing') || (it.Queued ? `${it.Queued} waiting` : 'Ready') },
    {
      title: 'Actions',
      actions: true,
      cell: (it) => html`<${Button} changes small onClick=${() => test(it)}>Test<//>${' '}
        <${Button} changes small onClick=${() => remove(it)}>Remove<//>`,
    },
  ];
  const add = html`<${DialogButton} dialog=${ChannelDialog} icon="plus" onSaved=${onSaved}>Add channel<//>`;
  const empty = html`<${Empty} icon="info" title="No channels">Add one to hear when a node or a backup fails.<//>`;
  return html`<${Card} flush title="Notification channels" actions=${add}
    description="Get problems, recoveries and update results. Only a dead-man ping can report a power cut.">
    <${Table} label="Notification channels" rows=${channels} rowKey=${(it) => it.Name} columns=${columns}
      empty=${empty} />
  <//>`;
}

/** @type {(props: EditorProps) => View} */
function ChannelDialog({ onSaved, onClose }) {
  const [kind, setKind] = useState('ntfy');
  const [form, bind] = useFields({ name: '', url: '', user: '', password: '', to: '', from: '', template: '', ca: '' });
  const [{ field, example, hint }, isEmail] = [KINDS[kind], kind === 'email'];
  /** @type {() => Promise<void>} */
  const save = async () => {
    await post(url`/bramble/notifications/${form.name.trim() || kind}`, {
      Kind: kind,
      Url: form.url.includes('://') ? form.url : `${isEmail ? 'smtp' : 'https'}://${form.url.trim()}`,
      Username: form.user,
      Password: form.password,
      Ca: form.ca,
      ...(isEmail && { To: splitList(form.to), From: form.from }),
      ...(kind === 'webhook' && { Template: form.template }),
    });
    toast('The channel was added, and a test was sent.');
    onSaved();
  };
  const login = html`
    <${TextField} label="Username" autocomplete="off" ...${bind('user')} />
    <${TextField} label=${isEmail ? 'Password' : 'Password or access token'} type="password" autocomplete="new-password"
      hint=${isEmail ? 'Many providers require an app password.' : 'A token needs no username.'}
      ...${bind('password')} />`;
  return html`<${FormDialog} title="Add a channel" submit="Test and save" onSubmit=${save} onClose=${onClose}>
    <${SelectField} label="Type" value=${kind} onChange=${setKind}
      options=${Object.entries(KINDS).map(([value, { label }]) => ({ value, label }))} />
    <${TextField} label=${field} required inputmode="url" placeholder=${example} hint=${hint} ...${bind('url')} />
    ${isEmail && html`<${TextField} label="Send to" required inputmode="email" ...${bind('to')} />${login}`}
    ${kind === 'webhook' && html`<${TextField} label="Body template" multiline mono ...${bind('template')}
      placeholder=${'{"text": "{{title}}: {{message}} {{url}}"}'} hint="Leave empty for Discord, Slack, Telegram or Gotify, or to send all fields." />`}
    <${TextField} label="Channel name" placeholder=${kind} ...${bind('name')} />
    <details>
      <summary>More options</summary>
      <div class="column">
        ${isEmail ? html`<${TextField} label="Sender" hint="By default, the username." ...${bind('from')} />` : login}
        <${TextField} label="CA certificate" multiline mono ...${bind('ca')}
          hint="In PEM format, for a server with a private CA or a self-signed certificate." />
      </div>
    </details>
  <//>`;
}

/** @type {(props: EditorProps & {values: Record<string, string>}) => View} */
function TimingDialog({ values, onSaved, onClose }) {
  const keys = [...DELAYS.map(({ key }) => key), LINK];
  const [form, bind] = useFields(Object.fromEntries(keys.map((key) => [key, values[key] ?? ''])));
  const changes = Object.fromEntries(keys.map((key) => [key, form[key].trim()]));
  return html`<${FormDialog} title="Timing and links" submit="Save" onClose=${onClose}
    onSubmit=${() => post('/bramble/settings', changes).then(onSaved)}>
    ${DELAYS.map(({ key, label, preset }) => html`
      <${TextField} key=${key} label=${label} placeholder=${preset} hint="Such as 30s, 5m or 1h." ...${bind(key)} />`)}
    <${TextField} label="Dashboard URL" placeholder=${location.origin} ...${bind(LINK)}
      hint="Leave empty for the floating IP, or else bramble.local." />
  <//>`;
}
