// The frame around every page: navigation, the connection banner and the page that the route names.

import { isReadOnly, loadAccess } from '../lib/access.js';
import { follow, hasSnapshot, isCurrent } from '../lib/live.js';
import { followProtection } from '../lib/protection.js';
import { href, route } from '../lib/router.js';
import { signOut } from '../lib/session.js';
import Overview from '../pages/overview.js';
import { Confirmations } from '../ui/dialogs.js';
import { Toasts } from '../ui/toasts.js';
import { Button, classes, Empty, ErrorState, html, Icon, Loading, Menu, PageHeader } from '../ui.js';
import { Resource, useModule } from '../ui.js';
import { useErrorBoundary, useLayoutEffect } from '../vendor/hooks.mjs';
import { render } from '../vendor/preact.mjs';
import { ConnectionBanner, clusterStatus } from './connection.js';

/** @import {PageProps} from '../lib/router.js' */
/** @import {View} from '../lib/types.js' */
/** @typedef {() => Promise<{default: (props: PageProps) => View}>} Loader */

/**
 * A page has either its own entry in the navigation, or a `parent`. A phone lists the last entries under More.
 * @type {{id: string, label?: string, icon?: string, parent?: string, load?: Loader}[]}
 */
const PAGES = [
  { id: 'overview', label: 'Overview', icon: 'layout-dashboard' },
  { id: 'problems', parent: 'overview', load: () => import('../pages/problems.js') },
  { id: 'apps', label: 'Apps', icon: 'store', load: () => import('../pages/apps.js') },
  { id: 'shared', label: 'Files', icon: 'folder', load: () => import('../pages/shared.js') },
  { id: 'stacks', label: 'Stacks', icon: 'layers', load: () => import('../pages/stacks.js') },
  { id: 'services', parent: 'stacks', load: () => import('../pages/services.js') },
  { id: 'nodes', label: 'Nodes', icon: 'server', load: () => import('../pages/nodes.js') },
  { id: 'storage', label: 'Storage', icon: 'hard-drive', load: () => import('../pages/storage.js') },
  { id: 'files', parent: 'storage', load: () => import('../pages/files.js') },
  { id: 'trash', parent: 'storage', load: () => import('../pages/trash.js') },
  { id: 'images', label: 'Images', icon: 'package', load: () => import('../pages/images.js') },
  { id: 'secrets', label: 'Secrets', icon: 'key-round', load: () => import('../pages/secrets.js') },
  { id: 'settings', label: 'Settings', icon: 'settings', load: () => import('../pages/settings.js') },
  { id: 'guides', label: 'Guides', icon: 'file-text', load: () => import('../pages/guides.js') },
];
/** The page of the manual that explains each page. */
const GUIDES = new Map([
  ['problems', 'troubleshooting'],
  ['apps', 'apps'],
  ['shared', 'shared-folders'],
  ['stacks', 'stacks'],
  ['services', 'services'],
  ['nodes', 'nodes'],
  ['storage', 'backups'],
  ['files', 'volumes'],
  ['trash', 'trash'],
  ['images', 'images'],
]);
const SECTIONS = PAGES.filter((it) => !it.parent);
const PHONE_SECTIONS = 5;

/** Pages that render at once, also without a connection. @type {Map<string, (props: PageProps) => View>} */
const loadedPages = new Map([['overview', Overview]]);

/** Replaces the sign-in page with the dashboard. @type {() => void} */
export function start() {
  const root = Object.assign(document.createElement('div'), { id: 'dashboard' });
  document.body.replaceChildren(root);
  follow();
  followProtection();
  loadAccess();
  render(html`<${App} />`, root);
}

/** @type {() => View} */
function App() {
  const { page, path, query } = route.value;
  const key = href(page, path[0] ?? '');
  const guide = GUIDES.get(page);
  useLayoutEffect(() => {
    scrollTo(0, 0);
    document.querySelector('main')?.focus({ preventScroll: true });
  }, [key, query.get('path')]);
  return html`
    <${Sidebar} />
    <main tabindex="-1">
      <${ConnectionBanner} />
      <div class=${classes('content', !isCurrent() && 'stale')}>
        ${isReadOnly() && html`<p class="notice neutral">This session is read-only, so it cannot change anything.</p>`}
        ${hasSnapshot() ? html`<${Page} key=${key} ...${route.value} />` : html`<${Loading} label="Connecting…" />`}
        ${guide && html`<p class="small"><a href=${href('guides', 'docs', guide)}>Read the guide</a></p>`}
      </div>
    </main>
    <${Confirmations} />
    <${Toasts} />`;
}

/** @type {() => View} */
function Sidebar() {
  const current = PAGES.find((it) => it.id === route.value.page);
  const { tone, label } = clusterStatus();
  const more = SECTIONS.slice(PHONE_SECTIONS).map(({ id, label, icon }) => ({ label, icon, href: href(id) }));
  return html`<header class="sidebar">
    <a class="brand" href=${href()}><img src="/favicon.svg" alt="" />Bramble</a>
    <nav aria-label="Main">
      ${SECTIONS.map(({ id, label, icon }, index) => html`
        <a key=${id} href=${href(id)} aria-current=${id === (current?.parent ?? current?.id) && 'page'}
          class=${classes(index >= PHONE_SECTIONS && 'wide')}>
          <${Icon} name=${icon} />${label}
        </a>`)}
      <${Menu} label="More pages" items=${more}>More<//>
    </nav>
    <div class="sidebar-footer">
      <a class="badge ${tone}" href=${href()} aria-live="polite">${label}</a>
      <${Button} kind="ghost" icon="log-out" label="Sign out" onClick=${() => signOut()} />
    </div>
  </header>`;
}

/** An error in a page leaves the navigation usable. @type {(props: PageProps & {page: string}) => View} */
function Page({ page, ...props }) {
  const [error, retry] = useErrorBoundary((error) => console.error(error));
  const load = PAGES.find((it) => it.id === page)?.load;
  const loading = useModule(async () => {
    if (load) loadedPages.set(page, (await load()).default);
  });
  const component = loadedPages.get(page);
  if (error) {
    return html`<${PageHeader} title="Something went wrong" />
      <${ErrorState} title="This page could not be displayed" error=${error} onRetry=${retry} />`;
  }
  if (component) return html`<${component} ...${props} />`;
  if (load) return html`<${Resource} of=${loading} />`;
  return html`<${PageHeader} title="Page not found" />
    <${Empty} icon="search" title="There is no page at this address"
      actions=${html`<${Button} href=${href()}>Go to the overview<//>`} />`;
}
