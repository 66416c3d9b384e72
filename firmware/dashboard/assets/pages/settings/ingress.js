// Ingress routes and the proxy that serves them.

import { get, post } from '../../lib/api.js';
import { count, sentence } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import {
  Card, Code, Facts, FormDialog, html, Notice, Resource, Table, TextField, toast, useResource,
} from '../../ui.js';
import { Certificates, HttpsSettings } from './certificates.js';
import { DialogButton, splitList, useFields } from './editing.js';
import { State } from './state.js';

/** @import {IngressStatus, Route} from '../../lib/api-types.js' */
/** @import {View} from '../../lib/types.js' */
/** @import {EditorProps} from './editing.js' */
/** @typedef {import('../../lib/api-types.js').ProxySettings} ProxySettings */

const POLL_INTERVAL = 3000;
const EXAMPLE = 'labels:\n  bramble.ingress: photos.local:2283';

/** @type {import('../../ui/layout.js').Column<Route>[]} */
const ROUTE_COLUMNS = [
  {
    title: 'Host name',
    sort: (route) => route.Host,
    cell: (route) => html`<a href=${route.Url} target="_blank" rel="noreferrer">${route.Host}</a>`,
  },
  {
    title: 'Service',
    sort: (route) => route.Service,
    cell: (route) => html`
      <a href=${href('services', route.ServiceID)}>${route.Service}</a><span class="muted">:${route.Port}</span>
      ${route.UpstreamTls && html`<span class="muted"> (HTTPS)</span>`}`,
  },
  { title: 'Access', cell: (route) => html`<span class="nowrap">${route.Public ? 'Public' : 'LAN only'}</span>` },
  { title: 'State', cell: (route) => html`<${State} state=${route.State} message=${route.Message} />` },
  {
    title: 'Certificate',
    cell: ({ Certificate }) =>
      (Certificate ? html`<${State} state=${Certificate.State} />` : html`<span class="muted">None</span>`),
  },
  { title: 'Proxy source', cell: (route) => html`<span class="mono nowrap">${route.ProxySource}</span>` },
];

/** @type {() => View} */
export function Ingress() {
  const resource = useResource(
    (signal) => Promise.all([get('/bramble/ingress', { signal }), get('/bramble/ingress/acme', { signal })]),
    [],
    { interval: POLL_INTERVAL },
  );
  return html`<${Resource} of=${resource}>${([ingress, acme]) => html`
    ${ingress.Problems.map((problem) => html`<${Notice} key=${problem} tone="warning">${sentence(problem)}<//>`)}
    <${Routes} routes=${ingress.Routes} />
    ${acme.Settings.Enabled && acme.Certificates.length > 0
      && html`<${Certificates} certificates=${acme.Certificates} onSaved=${resource.reload} />`}
    <div class="split">
      <${HttpsSettings} settings=${acme.Settings} onSaved=${resource.reload} />
      <${ProxyCard} ...${ingress} onSaved=${resource.reload} />
    </div>`}
  <//>`;
}

/** @type {(props: {routes: Route[]}) => View} */
function Routes({ routes }) {
  if (routes.length === 0) {
    return html`<${Card} title="Routes" description="No application has a host name yet.">
      <p>Add this label to a service in one of your <a href="#/stacks">stacks</a>, with the port that it listens on:</p>
      <${Code} text=${EXAMPLE} />
      <p class="muted">A .local name needs no DNS set-up. A name in your own domain can also get a certificate.</p>
    <//>`;
  }
  const description = 'Each comes from the bramble.ingress label of a service. '
    + 'If an application asks for its trusted proxies, enter the proxy source.';
  return html`<${Card} flush title="Routes" description=${description}>
    <${Table} label="Routes" rows=${routes} rowKey=${(route) => route.Host} columns=${ROUTE_COLUMNS} />
  <//>`;
}

/** @type {(props: IngressStatus & {onSaved: () => unknown}) => View} */
function ProxyCard({ Proxy: proxy, Settings: settings, Lan: lan, Routers: routers, onSaved }) {
  const edit = html`<${DialogButton} dialog=${ProxyDialog} settings=${settings} onSaved=${onSaved}>Edit proxy<//>`;
  const running = proxy
    && html`<a href=${href('services', proxy.Service)}>${proxy.Running} of ${count(proxy.Desired, 'node')}</a>`;
  return html`<${Card} title="Proxy" description="Caddy runs only while there are routes." actions=${edit}>
    <${Facts} items=${[
      ['Running on', running || 'No nodes'],
      ['Image', html`<span class="mono">${settings.Image}</span>`],
      ['Ports', `${settings.HttpPort} (HTTP), ${settings.HttpsPort} (HTTPS)`],
      lan.length > 0 && ['LAN', lan.join(', ')],
      routers.length > 0 && ['Except routers', routers.join(', ')],
      ['Trusted subnets', settings.TrustedSubnets.join(', ') || 'None'],
      ['Trusted proxies', settings.TrustedProxies?.join(', ') || 'None'],
    ]} />
  <//>`;
}

/** @type {(props: EditorProps & {settings: ProxySettings}) => View} */
function ProxyDialog({ settings, onSaved, onClose }) {
  const [values, bind] = useFields({
    image: settings.Image,
    httpPort: String(settings.HttpPort),
    httpsPort: String(settings.HttpsPort),
    subnets: settings.TrustedSubnets.join(', '),
    proxies: settings.TrustedProxies?.join(', ') ?? '',
  });
  /** @type {() => Promise<void>} */
  const save = async () => {
    await post('/bramble/ingress/settings', {
      Image: values.image.trim(),
      HttpPort: Number(values.httpPort),
      HttpsPort: Number(values.httpsPort),
      TrustedSubnets: splitList(values.subnets),
      // A leader with an earlier release refuses this key.
      TrustedProxies: values.proxies || settings.TrustedProxies ? splitList(values.proxies) : undefined,
    });
    toast('The proxy settings were saved.');
    await onSaved();
  };
  const port = { type: 'number', required: true, min: 1, max: 65535 };
  return html`<${FormDialog} title="Proxy settings" submit="Save" onSubmit=${save} onClose=${onClose}>
    <${TextField} label="Caddy image" required ...${bind('image')}
      hint="Changing the image or a port restarts the proxy, which closes open connections." />
    <div class="stats">
      <${TextField} label="HTTP port" ...${port} ...${bind('httpPort')} />
      <${TextField} label="HTTPS port" ...${port} ...${bind('httpsPort')} />
    </div>
    <${TextField} label="Trusted subnets" placeholder="100.64.0.0/10" ...${bind('subnets')}
      hint="Networks such as a VPN that may also reach private routes and this dashboard. Separate with commas." />
    <${TextField} label="Trusted proxies" ...${bind('proxies')}
      hint="Addresses of tunnels such as cloudflared. Their visitors reach only public routes." />
  <//>`;
}
