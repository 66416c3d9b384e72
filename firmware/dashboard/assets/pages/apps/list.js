// The catalogue. It is searched in the browser, and rendered as far as the user scrolls.

import { get } from '../../lib/api.js';
import { compareText, count, errorText, groupBy, matches } from '../../lib/format.js';
import { useIsNear } from '../../lib/hooks.js';
import { href } from '../../lib/router.js';
import { AppIcon } from '../../ui/app-icon.js';
import { Badge, Button, Card, Empty, html, Notice, PageHeader, Resource, SearchField, signal, Tag } from '../../ui.js';
import { useEffect, useMemo, useRef, useResource } from '../../ui.js';
import { StoreLink, storeDate } from './text.js';

/** @import {Entry} from '../../lib/apps.js' */
/** @import {View} from '../../lib/types.js' */
/** @import {Source} from './sources.js' */
/**
 * @typedef {import('../../lib/api-types.js').App} App
 * @typedef {App & {offers: App[]}} Merged An application, with its entry in each source.
 * @typedef {import('../../lib/api-types.js').Catalog} Catalog
 */

const PAGE_SIZE = 48;
/** The largest categories get a button. The search finds the others. */
const CATEGORIES_SHOWN = 16;
const START = { search: '', category: '', limit: PAGE_SIZE, opened: '' };

// Both outlive the list, so that Back from an entry returns to the same place.
const view = signal(START);
/** @type {Catalog | undefined} */
let previous;

/** @type {() => void} */
export function forgetList() {
  view.value = START;
  previous = undefined;
}

/** @type {(changes: Partial<typeof START>) => void} */
function change(changes) {
  view.value = { ...view.value, ...changes };
}

/** @type {() => View} */
export function AppList() {
  const refresh = useRef(false);
  const loaded = useResource(async (signal) => {
    const query = { refresh: refresh.current };
    refresh.current = false;
    previous = await get('/bramble/apps', { signal, query });
    return previous;
  });
  // On a touch screen, the keyboard would cover the list.
  useEffect(() => {
    if (!view.value.opened && !matchMedia('(pointer: coarse)').matches) document.querySelector('input')?.focus();
  }, []);
  /** @type {() => Promise<void>} */
  const reload = () => {
    refresh.current = true;
    return loaded.reload();
  };
  return html`
    <${PageHeader} title="Apps" subtitle="Ready-made applications that your nodes can run">
      <${SearchField} label="Search apps" value=${view.value.search}
        onInput=${(search) => change({ search, category: '', limit: PAGE_SIZE })} />
      <${Button} icon="refresh-cw" label="Refresh" onClick=${reload} />
      <${Button} href="#/apps?sources=1">Sources<//>
    <//>
    <${Resource} of=${{ ...loaded, data: previous }}>${({ Apps, Sources }) => html`
      ${Sources.filter((it) => it.Error).map((it) => html`<${Notice} key=${it.Name} tone="warning"
        title="${it.Title || it.Name} could not be read" actions=${html`<${Button} small onClick=${reload}>Retry<//>`}>
        ${errorText(it.Error)} Installed applications are not affected.
      <//>`)}
      <${Results} apps=${Apps} sources=${Sources} />`}<//>`;
}

/** Prefers the installed entry, then the earlier source. @type {(apps: App[], sources: Source[]) => Merged[]} */
function merge(apps, sources) {
  /** @type {(app: App) => number} */
  const rank = (app) => (app.Stacks.length > 0 ? -1 : sources.findIndex((it) => it.Name === app.Source));
  return [...groupBy(apps, (it) => it.Title.toLowerCase()).values()]
    // Entries of one source are different applications, whatever their titles.
    .flatMap((same) => (new Set(same.map((it) => it.Source)).size < same.length ? same.map((it) => [it]) : [same]))
    .map((same) => same.sort((one, other) => rank(one) - rank(other)))
    .map((offers) => ({ ...offers[0], offers }));
}

/** Titles that start with the search come first. @type {(apps: Merged[], search: string) => Merged[]} */
function find(apps, search) {
  const start = search.trim().toLowerCase();
  const found = apps.filter(({ offers }) =>
    offers.some((it) => matches(start, it.Title, it.Name, it.Tagline, it.Category, it.Developer)));
  const ranks = groupBy(found, ({ Title }) => Title.toLowerCase().startsWith(start));
  return [true, false].flatMap((rank) => ranks.get(rank) ?? []);
}

/** @type {(props: {apps: App[], sources: Source[]}) => View} */
function Results({ apps, sources }) {
  const { search, category, limit, opened } = view.value;
  const merged = useMemo(() => merge(apps, sources), [apps]);
  const found = useMemo(() => find(merged, search), [merged, search]);
  const categories = useMemo(() => groupBy(found.filter((it) => it.Category), (it) => it.Category), [found]);
  const list = useRef(/** @type {HTMLElement | null} */ (null));
  useEffect(() => {
    [...(list.current?.querySelectorAll('a') ?? [])].find((it) => it.hash === opened)?.focus();
  }, []);
  if (found.length === 0) {
    return html`<${Card}>
      <${Empty} icon="store" title=${apps.length > 0 ? `No app matches “${search}”` : 'No apps are available'}
        actions=${html`<${Button} changes icon="plus" href="#/stacks?new=1">New stack<//>`}>
        Add a store under Sources, or deploy any Compose file as a stack.
      <//>
    <//>`;
  }
  const shown = categories.get(category) ?? found;
  const largest = [...categories].sort((one, other) => other[1].length - one[1].length).slice(0, CATEGORIES_SHOWN);
  /** @type {(category: [string, App[]]) => View} */
  const button = ([name, members]) => html`<button type="button" key=${name} aria-pressed=${members === shown}
    onClick=${() => change({ category: name, limit: PAGE_SIZE })}>
    <span class="truncate">${name || 'All'}</span> <span class="small">${members.length}</span>
  </button>`;
  return html`
    <div class="app-categories" role="group" aria-label="Categories">
      ${button(['', found])}${largest.sort((one, other) => compareText(one[0], other[0])).map(button)}
    </div>
    <div class="muted small">${sources.filter((it) => it.Count > 0).map((it) => html`<${Credit} ...${it} />`)}</div>
    <p class="sr-only" role="status">${count(shown.length, 'app')} found</p>
    <ul class="app-list" aria-label="Apps" ref=${list}>
      ${shown.slice(0, limit).map((app) => html`<${AppCard} key="${app.Source}/${app.ID}" app=${app} />`)}
    </ul>
    ${shown.length > limit && html`<${More} key=${limit} onMore=${() => change({ limit: limit + PAGE_SIZE })} />`}`;
}

/** @type {(source: Source) => View} */
function Credit({ Name, Title, Website, License, UpdatedAt, Count, Unsupported, Broken }) {
  const facts = [
    License,
    UpdatedAt && `updated ${storeDate(UpdatedAt)}`,
    Unsupported > 0 && `${Unsupported} more for other CPUs`,
    Broken > 0 && `${Broken} unreadable`,
  ];
  return html`<p>
    ${count(Count, 'app')} from <${StoreLink} address=${Website}>${Title || Name}<//>
    <span class="app-source-facts">${facts.filter(Boolean).map((fact) => ` · ${fact}`)}</span>
  </p>`;
}

/** @type {(props: {app: Merged}) => View} */
function AppCard({ app }) {
  const { Source, ID, Title, Tagline, Category, Developer, Stacks, offers } = app;
  /** @type {(offer: App) => object} */
  const link = (offer) =>
    ({ href: href('apps', offer.Source, offer.ID), onClick: () => change({ opened: href('apps', Source, ID) }) });
  return html`<li class="card app-card">
    <${AppIcon} name=${Title} entry=${app} />
    <h2 class="truncate"><a class="name" ...${link(app)}>${Title}</a></h2>
    <p class="muted small">${Tagline && Tagline !== Title ? Tagline : Developer && `By ${Developer}`}</p>
    <div class="row">
      ${Stacks.length > 0
        ? html`<${Badge} tone="good" label="Installed" />`
        : Category && html`<${Tag}>${Category}<//>`}
      <span class="muted small">${Source}${offers.slice(1).map((it) => html`${' · '}
        <a class="app-offer" aria-label="${Title} from ${it.Source}" ...${link(it)}>${it.Source}</a>`)}</span>
    </div>
  </li>`;
}

/** @type {(props: {onMore: () => void}) => View} */
function More({ onMore }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const isNear = useIsNear(element);
  useEffect(() => {
    if (isNear) onMore();
  }, [isNear]);
  return html`<div class="app-more" ref=${element}><${Button} onClick=${onMore}>Show more<//></div>`;
}
