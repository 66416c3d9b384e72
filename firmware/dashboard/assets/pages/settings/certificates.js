// The certificates of ingress routes, and how they are ordered.

import { post } from '../../lib/api.js';
import { dateTime } from '../../lib/format.js';
import {
  Button, Card, Checkbox, confirm, Facts, FormDialog, html, Notice, SelectField, Table, TextField, toast, useState,
} from '../../ui.js';
import { date, DialogButton, splitList, useFields } from './editing.js';
import { State } from './state.js';

/** @import {CertificateStatus} from '../../lib/api-types.js' */
/** @import {View} from '../../lib/types.js' */
/** @import {Bind, EditorProps} from './editing.js' */
/** @typedef {import('../../lib/api-types.js').AcmeConfig} AcmeSettings */

const AUTHORITIES = {
  'https://acme-v02.api.letsencrypt.org/directory': "Let's Encrypt",
  'https://acme-staging-v02.api.letsencrypt.org/directory': "Let's Encrypt (staging)",
};
const PROVIDERS = [
  { value: '', label: 'HTTP, on port 80' },
  { value: 'cloudflare', label: 'DNS, with Cloudflare' },
  { value: 'desec', label: 'DNS, with deSEC' },
  { value: 'duckdns', label: 'DNS, with Duck DNS' },
];

/** @type {(props: {certificates: CertificateStatus[], onSaved: () => unknown}) => View} */
export function Certificates({ certificates, onSaved }) {
  /** @type {(name: string) => Promise<boolean>} */
  const renew = (name) => confirm({
    title: `Order a certificate for ${name}?`,
    message: name.endsWith('.local')
      ? 'Renewals are automatic. The local CA issues the new certificate at once.'
      : 'Renewals and retries are automatic. Each extra order counts against the rate limits of the authority.',
    action: 'Order now',
    danger: false,
    run: () => post('/bramble/ingress/acme/renew', { Name: name }).then(onSaved),
  });
  const columns = [
    { title: 'Name', cell: (it) => html`<span class="strong">${it.Name}</span>` },
    { title: 'State', cell: (it) => html`<${State} state=${it.State} message=${it.Message} />` },
    { title: 'Expires', cell: (it) => (it.Expires ? date(it.Expires) : 'Not issued') },
    { title: 'Next order', cell: (it) => (it.Ordering ? 'In progress' : it.Renews && dateTime(it.Renews)) },
    {
      title: 'Actions',
      actions: true,
      cell: (it) => html`<${Button} changes small disabled=${it.Ordering} onClick=${() => renew(it.Name)}>
        ${it.Expires ? 'Renew' : 'Retry'}
      <//>`,
    },
  ];
  return html`<${Card} flush title="Certificates" description="Every node serves the same certificates.">
    <${Table} label="Certificates" rows=${certificates} rowKey=${(it) => it.Name} columns=${columns} />
  <//>`;
}

/** @type {(props: {settings: AcmeSettings, onSaved: () => unknown}) => View} */
export function HttpsSettings({ settings, onSaved }) {
  const { Enabled, Directory, DnsProvider, Email, Wildcards } = settings;
  const edit = html`<${DialogButton} dialog=${HttpsDialog} settings=${settings} onSaved=${onSaved}>
    ${Enabled ? 'Edit HTTPS' : 'Set up HTTPS'}
  <//>`;
  return html`<${Card} title="HTTPS" description="For host names in your own domain." actions=${edit}>
    <${Facts} items=${[
      ['Certificates', Enabled ? 'Ordered and renewed automatically' : 'Off'],
      ['Authority', AUTHORITIES[Directory] ?? Directory],
      ['Validation', PROVIDERS.find(({ value }) => value === DnsProvider)?.label ?? DnsProvider],
      Wildcards.length > 0 && ['Wildcards', Wildcards.join(', ')],
      ['Contact', Email || 'None'],
      ['.local names', html`<a href="#/settings/local-https">Local HTTPS</a>`],
    ]} />
  <//>`;
}

/** @type {(props: EditorProps & {settings: AcmeSettings}) => View} */
function HttpsDialog({ settings, onSaved, onClose }) {
  const [isEnabled, setEnabled] = useState(true);
  const [provider, setProvider] = useState(settings.DnsProvider);
  const [values, bind] = useFields({
    email: settings.Email,
    token: '',
    wildcards: settings.Wildcards.join(', '),
    directory: settings.Directory,
    roots: settings.CaCertificates,
    api: settings.DnsApi,
    resolvers: settings.DnsResolvers.join(', '),
  });
  /** @type {(next: string) => void} */
  const selectProvider = (next) => {
    setProvider(next);
    // One provider's token must not be sent to another's URL.
    bind('api').onInput(next === settings.DnsProvider ? settings.DnsApi : '');
    bind('token').onInput('');
  };
  /** @type {() => Promise<void>} */
  const save = async () => {
    await post('/bramble/ingress/acme', {
      Enabled: isEnabled,
      Email: values.email.trim(),
      Directory: values.directory.trim(),
      CaCertificates: values.roots,
      DnsProvider: provider,
      DnsToken: values.token.trim(),
      DnsApi: values.api.trim(),
      DnsResolvers: provider ? splitList(values.resolvers) : [],
      Wildcards: provider ? splitList(values.wildcards) : [],
    });
    toast('The HTTPS settings were saved.');
    await onSaved();
  };
  const hasToken = provider === settings.DnsProvider && values.api.trim() === settings.DnsApi;
  return html`<${FormDialog} title="HTTPS settings" submit="Save" onSubmit=${save} onClose=${onClose}>
    <${Checkbox} label="Order and renew certificates" checked=${isEnabled} onChange=${setEnabled}
      hint="This accepts the authority's terms of service. Certified host names appear in public logs." />
    ${settings.Enabled && !isEnabled
      && html`<${Notice} tone="warning">Browsers will warn once the current certificates expire.<//>`}
    <${SelectField} label="Validation" value=${provider} onChange=${selectProvider} options=${PROVIDERS}
      hint=${provider ? 'Needs no open port.' : 'Your router must forward port 80 to the cluster.'} />
    ${settings.DnsProvider && !provider
      && html`<${Notice} tone="warning">The stored API token and wildcard domains will be removed.<//>`}
    ${provider && html`<${DnsFields} bind=${bind} hasToken=${hasToken} />`}
    <${TextField} label="Contact email (optional)" type="email" ...${bind('email')} />
    <${AdvancedFields} bind=${bind} usesDns=${Boolean(provider)} />
  <//>`;
}

/** @type {(props: {bind: Bind, hasToken: boolean}) => View} */
const DnsFields = ({ bind, hasToken }) => html`
  <${TextField} label="API token" type="password" autocomplete="new-password" required=${!hasToken} ...${bind('token')}
    hint=${hasToken ? 'Leave empty to keep the stored token.' : 'It must be able to read and edit the DNS zone.'} />
  <${TextField} label="Wildcard domains (optional)" placeholder="home.example.org" ...${bind('wildcards')}
    hint="One certificate covers the names directly below each domain, and keeps them out of public logs." />`;

/** @type {(props: {bind: Bind, usesDns: boolean}) => View} */
const AdvancedFields = ({ bind, usesDns }) => html`<details>
  <summary>Advanced</summary>
  <div class="column">
    <${TextField} label="ACME directory" hint="A URL, letsencrypt or letsencrypt-staging." ...${bind('directory')} />
    <${TextField} label="CA certificates" multiline mono hint="PEM, for a private authority." ...${bind('roots')} />
    ${usesDns && html`
      <${TextField} label="DNS API URL" hint="Empty for the provider's default." ...${bind('api')} />
      <${TextField} label="DNS resolvers" hint="IP addresses. Empty for the node's own." ...${bind('resolvers')} />`}
  </div>
</details>`;
