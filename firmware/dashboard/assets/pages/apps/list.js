// The catalogue. It opens on the recommended applications, and is rendered as far as the user scrolls.

import { get } from '../../lib/api.js';
import { compareText, count, errorText, groupBy } from '../../lib/format.js';
import { afterTyping, useIsNear } from '../../lib/hooks.js';
import { href } from '../../lib/router.js';
import { AppIcon } from '../../ui/app-icon.js';
import { Badge, Button, Card, Empty, html, Notice, PageHeader, Resource, SearchField, signal, Tag } from '../../ui.js';
import { Loading, useEffect, useMemo, useRef, useResource } from '../../ui.js';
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
/** No store's category has a line break. */
const RECOMMENDED = '\nrecommended';
const START = { search: '', category: RECOMMENDED, limit: PAGE_SIZE, opened: '' };

// Both outlive the list, so that Back from an entry returns to the same place.
const view = signal(START);
/** @type {Catalog | undefined} */
let previous;
/** The result of the last search. @type {{search: string, catalog: Catalog} | undefined} */
let previousSearch;

/** @type {() => void} */
export function forgetList() {
  view.value = START;
  previous = undefined;
  previousSearch = undefined;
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
        onInput=${(search) => change({ search, category: search.trim() ? '' : RECOMMENDED, limit: PAGE_SIZE })} />
      <${Button} icon="refresh-cw" label="Refresh" onClick=${reload} />
      <${Button} href="#/apps?sources=1">Sources<//>
    <//>
    <${Resource} of=${{ ...loaded, data: previous }}>${({ Apps, Sources }) => html`
      ${Sources.filter((it) => it.Error).map((it) => html`<${Notice} key=${it.Name} tone="warning"
        title="${it.Title || it.Name} could not be read" actions=${html`<${Button} small onClick=${reload}>Retry<//>`}>
        ${errorText(it.Error)} Installed applications are not affected.
      <//>`)}
      ${view.value.search.trim()
        ? html`<${SearchResults} search=${view.value.search.trim()} listed=${previous} />`
        : html`<${Results} apps=${Apps} sources=${Sources} />`}`}<//>`;
}

/**
 * The first search of a store downloads its descriptions, so the matches in its index are shown meanwhile.
 * @type {(props: {search: string, listed: Catalog}) => View}
 */
function SearchResults({ search, listed }) {
  /** @type {(descriptions: boolean, signal: AbortSignal) => Promise<Catalog>} */
  const find = async (descriptions, signal) => {
    await afterTyping();
    return get('/bramble/apps', { signal, query: { search, descriptions } });
  };
  const quick = useResource((signal) => find(false, signal), [search, listed]);
  const complete = useResource((signal) => find(true, signal), [search, listed]);
  const earlier = previousSearch?.search === search ? previousSearch.catalog : undefined;
  const catalog = complete.data ?? earlier ?? (quick.data?.Apps.length ? quick.data : undefined);
  if (complete.data) previousSearch = { search, catalog: complete.data };
  const unsearched = complete.data?.Sources.reduce((sum, source) => sum + (source.Unsearched ?? 0), 0);
  return html`
    <${Resource} of=${{ ...complete, data: catalog }}>${({ Apps, Sources }) => html`
      <${Results} apps=${Apps} sources=${Sources} />
      ${!complete.data && !complete.error && html`<${Loading} label="Searching the descriptions…" />`}`}<//>
    ${Boolean(unsearched) && html`<p class="muted small">
      The descriptions of ${count(unsearched ?? 0, 'app')} could not be searched.
    </p>`}`;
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

/** One card for each recommendation, in their order. @type {(apps: Merged[]) => Merged[]} */
function recommendedAmong(apps) {
  const groups = groupBy(apps.filter((app) => app.Recommendation), (app) => app.Recommendation?.Position ?? 0);
  const sorted = [...groups].sort(([one], [other]) => one - other);
  return sorted.map(([, same]) => same.find((app) => app.Stacks.length > 0) ?? same[0]);
}

/** @type {(props: {apps: App[], sources: Source[]}) => View} */
function Results({ apps, sources }) {
  const { search, category, limit, opened } = view.value;
  const found = useMemo(() => merge(apps, sources), [apps]);
  const recommended = useMemo(() => (search.trim() ? [] : recommendedAmong(found)), [found]);
  const categories = useMemo(() => groupBy(found.filter((it) => it.Category), (it) => it.Category), [found]);
  const list = useRef(/** @type {HTMLElement | null} */ (null));
  useEffect(() => {
    [...(list.current?.querySelectorAll('a') ?? [])].find((it) => it.hash === opened)?.focus();
  }, []);
  if (found.length === 0) {
    return html`<${Card}>
      <${Empty} icon="store" title=${search.trim() ? `No app matches “${search}”` : 'No apps are available'}
        actions=${html`<${Button} changes icon="plus" href="#/stacks?new=1">New stack<//>`}>
        Add a store under Sources, or deploy any Compose file as a stack.
      <//>
    <//>`;
  }
  const showsRecommended = category === RECOMMENDED && recommended.length > 0;
  const shown = showsRecommended ? recommended : (categories.get(category) ?? found);
  const largest = [...categories].sort((one, other) => other[1].length - one[1].length).slice(0, CATEGORIES_SHOWN);
  /** @type {(category: [string, App[]]) => View} */
  const button = ([name, members]) => html`<button type="button" key=${name} aria-pressed=${members === shown}
    onClick=${() => change({ category: name, limit: PAGE_SIZE })}>
    <span class="truncate">${name === RECOMMENDED ? 'Recommended' : name || 'All'}</span>${' '}
    <span class="small">${members.length}</span>
  </button>`;
  return html`
    <div class="app-categories" role="group" aria-label="Categories">
      ${recommended.length > 0 && button([RECOMMENDED, recommended])}
      ${button(['', found])}${largest.sort((one, other) => compareText(one[0], other[0])).map(button)}
    </div>
    <div class="muted small">${sources.filter((it) => it.Count > 0).map((it) => html`<${Credit} ...${it} />`)}</div>
    <p class="sr-only" role="status">${count(shown.length, 'app')} found</p>
    <div class="column" ref=${list}>
      ${showsRecommended
        ? Array.from(groupBy(shown, (app) => app.Recommendation?.Purpose), ([purpose, members]) => html`
          <h2 key=${purpose} class="app-purpose">${purpose}</h2>
          <${Cards} label=${purpose} apps=${members} heading="h3" />`)
        : html`<${Cards} label="Apps" apps=${shown.slice(0, limit)} heading="h2" />`}
    </div>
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

/** @type {(props: {label: string, apps: Merged[], heading: string}) => View} */
const Cards = ({ label, apps, heading }) => html`<ul class="app-list" aria-label=${label}>
  ${apps.map((app) => html`<${AppCard} key="${app.Source}/${app.ID}" ...${{ app, heading }} />`)}
</ul>`;

/** @type {(props: {app: Merged, heading: string}) => View} */
function AppCard({ app, heading }) {
  const { Source, ID, Title, Category, Developer, Stacks, offers } = app;
  const summary = app.Recommendation?.Summary ?? app.Tagline;
  /** @type {(offer: App) => object} */
  const link = (offer) =>
    ({ href: href('apps', offer.Source, offer.ID), onClick: () => change({ opened: href('apps', Source, ID) }) });
  return html`<li class="card app-card">
    <${AppIcon} name=${Title} entry=${app} />
    <${heading} class="truncate"><a class="name" ...${link(app)}>${Title}</a><//>
    <p class="muted small">${summary && summary !== Title ? summary : Developer && `By ${Developer}`}</p>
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
