// Status, progress, and the loading, empty and error states.

import { dateTime, duration, errorText, percent } from '../lib/format.js';
import { connection, now } from '../lib/live.js';
import { signal } from '../vendor/signals.mjs';
import { Button } from './buttons.js';
import { classes, html, Icon, TONE_ICONS } from './html.js';

/** @import {Status, Tone, View} from '../lib/types.js' */

const CLOCK_INTERVAL = 5000;
const NEARLY_FULL = 0.9;

const clock = signal(0);
setInterval(() => {
  clock.value = now();
}, CLOCK_INTERVAL);

/** @type {(props: Status) => View} */
export const Badge = ({ tone, label }) => html`<span class="badge ${tone}">${label}</span>`;

/** @type {(props: {children: View}) => View} */
export const Tag = ({ children }) => html`<span class="tag">${children}</span>`;

/** @type {(props: {tone?: Tone, title?: View, actions?: View, children?: View}) => View} */
export function Notice({ tone = 'neutral', title, actions, children }) {
  return html`<div class="notice with-icon ${tone}" role=${tone === 'bad' ? 'alert' : undefined}>
    <${Icon} name=${TONE_ICONS[tone]} />
    <div class="notice-text">${title && html`<p class="strong">${title}</p>`}${children}</div>
    ${actions && html`<div class="row">${actions}</div>`}
  </div>`;
}

/** @type {(props: {role: string, label: string, value?: number, detail?: View, tone?: Tone}) => View} */
function Bar({ role, label, value, detail, tone }) {
  const share = value == null ? undefined : Math.min(1, Math.max(0, value || 0));
  const width = share === undefined ? undefined : percent(share);
  return html`<div class="gauge">
    <div class="gauge-text"><span class="muted">${label}</span> <span>${detail ?? width}</span></div>
    <div class=${classes('bar', tone ?? 'neutral', !width && 'indeterminate')} role=${role} aria-label=${label}
      aria-valuenow=${share && Math.round(100 * share)}><span style=${{ width }} /></div>
  </div>`;
}

/** `value` is between 0 and 1, if known. @type {(props: {label: string, value?: number, detail?: View}) => View} */
export const Progress = (props) => html`<${Bar} role="progressbar" tone="busy" ...${props} />`;

/** @type {(props: {label: string, value: number, detail?: View}) => View} */
export const Meter = (props) =>
  html`<${Bar} role="meter" tone=${props.value >= NEARLY_FULL ? 'warning' : 'neutral'} ...${props} />`;

/** @type {(props: {icon?: string, title: string, actions?: View, children?: View}) => View} */
export function Empty({ icon = 'inbox', title, actions, children }) {
  return html`<div class="empty">
    <span class="tile"><${Icon} name=${icon} /></span>
    <p class="empty-title">${title}</p>
    ${children && html`<div class="muted">${children}</div>`}
    ${actions && html`<div class="row">${actions}</div>`}
  </div>`;
}

/** @type {(props: {label?: string}) => View} */
export function Loading({ label = 'Loading…' }) {
  const text = connection.value === 'lost' ? 'Waiting for the connection…' : label;
  return html`<div class="loading" role="status"><span class="spinner" />${text}</div>`;
}

/** @type {(props: {error: unknown, title?: string, onRetry?: () => unknown}) => View} */
export function ErrorState({ error, title = 'Loading failed', onRetry }) {
  const retry = onRetry && html`<${Button} small icon="refresh-cw" onClick=${() => onRetry()}>Retry<//>`;
  return html`<${Notice} tone="bad" title=${title} actions=${retry}>${errorText(error)}<//>`;
}

/**
 * Renders the data of `useResource`. After a failed refresh, the previous data stays below the error.
 * @type {<T>(props: {of: import('../lib/hooks.js').Resource<T>, children: (data: T) => View}) => View}
 */
export function Resource({ of: { data, error, isLoading, reload }, children }) {
  const title = data === undefined ? undefined : 'This may be out of date';
  return html`
    ${error && html`<${ErrorState} error=${error} title=${title} onRetry=${reload} />`}
    ${data === undefined ? isLoading && !error && html`<${Loading} />` : children(data)}`;
}

/** A relative time that stays current. @type {(props: {time: number | string}) => View} */
export function Ago({ time }) {
  const date = new Date(time);
  const age = Math.max(clock.value, now()) - date.getTime();
  if (Number.isNaN(age)) return '–';
  const text = age < 0 ? `in ${duration(-age)}` : `${duration(age)} ago`;
  return html`<time class="nowrap" datetime=${date.toISOString()} title=${dateTime(time)}>
    ${Math.abs(age) < CLOCK_INTERVAL ? 'just now' : text}
  </time>`;
}
