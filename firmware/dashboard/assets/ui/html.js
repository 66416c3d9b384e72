// Templates, icons and style sheets.

import htm from '../vendor/htm.module.js';
import icons from '../vendor/lucide.js';
import { h } from '../vendor/preact.mjs';

/** @import {Tone, View} from '../lib/types.js' */

/** Interpolated text is never parsed as markup. @type {(parts: TemplateStringsArray, ...values: unknown[]) => View} */
export const html = htm.bind(h);

/** @type {Record<Tone, string>} */
export const TONE_ICONS = {
  good: 'circle-check',
  warning: 'triangle-alert',
  bad: 'circle-alert',
  busy: 'info',
  neutral: 'info',
};

/** @type {(...names: unknown[]) => string} */
export const classes = (...names) => names.filter(Boolean).join(' ');

/** Renders the spans in backticks of a server's message as code. @type {(message: string) => View} */
export const withCode = (message) =>
  message.split(/`([^`]+)`/).map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

/** A decorative icon from vendor/lucide.js. @type {(props: {name: string}) => View} */
export function Icon({ name }) {
  if (!icons[name]) console.error(`unknown icon: ${name}`);
  return html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
    ${icons[name]?.map(([tag, attributes]) => h(tag, attributes))}
  </svg>`;
}

/** @type {Map<string, Promise<unknown>>} */
const styleSheets = new Map();

/** Adds a style sheet to the document once. @type {(href: string) => Promise<void>} */
export async function loadStyles(href) {
  if (!styleSheets.has(href)) {
    styleSheets.set(href, new Promise((onload, reject) => {
      /** @type {() => void} */
      const onerror = () => reject(new TypeError(`failed to fetch ${href}`));
      document.head.append(Object.assign(document.createElement('link'), { rel: 'stylesheet', href, onload, onerror }));
    }));
  }
  await styleSheets.get(href);
}
