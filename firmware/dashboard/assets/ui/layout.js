// The structure of a page: header, cards, tabs and tables.

import { compareText } from '../lib/format.js';
import { useEffect, useState } from '../vendor/hooks.mjs';
import { Badge, Empty } from './feedback.js';
import { classes, html, Icon } from './html.js';

/** @import {Status, View} from '../lib/types.js' */
/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: T) => View} cell
 * @property {(row: T) => string | number} [sort] Makes the column sortable.
 * @property {'end'} [align]
 * @property {boolean} [wide] Hidden on narrow screens.
 * @property {boolean} [actions] Holds the row's buttons.
 */

/**
 * The children are the page's actions.
 * @type {(props: {
 *   title: string, subtitle?: View, parents?: {label: string, href: string}[], status?: Status, icon?: View,
 *   children?: View,
 * }) => View}
 */
export function PageHeader({ title, subtitle, parents = [], status, icon, children }) {
  useEffect(() => {
    document.title = `${title} · Bramble`;
  }, [title]);
  return html`<header class="page-header">
    <div class=${classes('heading', icon && 'with-icon')}>
      ${icon}
      ${parents.length > 0 && html`<nav class="breadcrumbs" aria-label="Breadcrumb">
        ${parents.map(({ label, href }) => html`<a href=${href}>${label}</a><${Icon} name="chevron-right" />`)}
      </nav>`}
      <div class="row"><h1>${title}</h1>${status && html`<${Badge} ...${status} />`}</div>
      ${subtitle && html`<div class="muted">${subtitle}</div>`}
    </div>
    ${children && html`<div class="row">${children}</div>`}
  </header>`;
}

/** @type {(props: {title?: View, description?: View, actions?: View, flush?: boolean, children?: View}) => View} */
export function Card({ title, description, actions, flush, children }) {
  return html`<section class="card">
    ${(title || actions) && html`<header class="card-header">
      ${title && html`<div class="heading">
        <h2>${title}</h2>${description && html`<p class="muted small">${description}</p>`}
      </div>`}
      ${actions && html`<div class="row">${actions}</div>`}
    </header>`}
    <div class=${flush ? 'card-flush' : 'card-body'}>${children}</div>
  </section>`;
}

/** @type {(props: {items: ([string, View] | false | null | undefined)[]}) => View} */
export function Facts({ items }) {
  return html`<dl class="facts">${items.map((it) => (it ? html`<dt>${it[0]}</dt><dd>${it[1]}</dd>` : null))}</dl>`;
}

/** @type {(props: {label: string, value: View, detail?: View, icon?: string, href?: string}) => View} */
export function Stat({ label, value, detail, icon, href }) {
  return html`<${href ? 'a' : 'div'} class="card stat" href=${href}>
    <span class="stat-label">${label}${icon && html`<${Icon} name=${icon} />`}</span>
    <span class="stat-value">${value}</span>
    ${detail && html`<span class="muted small">${detail}</span>`}
  <//>`;
}

/**
 * A tab is a link if it has `href`, and otherwise a button.
 * @type {(props: {
 *   label: string, current: string, onSelect?: (id: string) => void,
 *   tabs: {id: string, label: string, href?: string, count?: number}[],
 * }) => View}
 */
export function Tabs({ label, current, tabs, onSelect }) {
  return html`<nav class="tabs" aria-label=${label}>
    ${tabs.filter(Boolean).map(({ id, label, href, count }) => html`
      <${href ? 'a' : 'button'} key=${id} ...${href ? { href } : { type: 'button' }} aria-current=${id === current}
        onClick=${() => onSelect?.(id)}>${label}${count != null && html` <span class="tag">${count}</span>`}<//>`)}
  </nav>`;
}

/** @type {(one: string | number, other: string | number) => number} */
const compare = (one, other) =>
  typeof one === 'number' && typeof other === 'number' ? one - other : compareText(String(one), String(other));

/** @type {<T>(column: Column<T>) => string} */
const cellClass = ({ align, wide, actions }) => classes(align, wide && 'wide', actions && 'actions');

/**
 * On a phone, each row becomes a block that is headed by its first cell.
 * @type {<T>(props: {
 *   label: string, rows: T[], rowKey: (row: T) => string, columns: Column<T>[], empty?: View,
 * }) => View}
 */
export function Table({ label, rows, rowKey, columns, empty }) {
  const [order, setOrder] = useState({ title: '', sign: 1 });
  if (rows.length === 0) {
    return typeof empty === 'object' ? empty : html`<${Empty} title=${empty ?? 'Nothing to show'} />`;
  }
  const shown = columns.filter(Boolean);
  const key = shown.find((it) => it.title === order.title)?.sort;
  const sorted = key ? [...rows].sort((one, other) => order.sign * compare(key(one), key(other))) : rows;
  const headings = shown.map((column) => {
    const { title, sort, actions } = column;
    const sign = title === order.title ? order.sign : 0;
    return html`<th scope="col" class=${cellClass(column)} aria-sort=${['descending', null, 'ascending'][sign + 1]}>
      ${sort
        ? html`<button type="button" onClick=${() => setOrder({ title, sign: -sign || 1 })}>
            ${title}${sign !== 0 && html`<${Icon} name=${sign > 0 ? 'arrow-up' : 'arrow-down'} />`}
          </button>`
        : html`<span class=${classes(actions && 'sr-only')}>${title || 'Actions'}</span>`}
    </th>`;
  });
  return html`<div class="table"><table aria-label=${label}>
    <thead><tr>${headings}</tr></thead>
    <tbody>${sorted.map((row) => html`<tr key=${rowKey(row)}>
      ${shown.map((it) => html`<td class=${cellClass(it)} data-title=${it.title}><div>${it.cell(row)}</div></td>`)}
    </tr>`)}</tbody>
  </table></div>`;
}
