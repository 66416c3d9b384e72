// Shows a store's text and links, which are untrusted.

import { html, Icon, loadStyles } from '../../ui.js';

await loadStyles('/pages/apps.css');

/** @import {View} from '../../lib/types.js' */

/** Code, emphasis, a heading or a link in Markdown. The bounds keep the search linear. */
const MARKDOWN = /(`[^`\n]{1,500}`|\*\*[^*`\n]{1,200}\*\*|^#{2,6} .+|\[[^\]\n]{1,200}\]\(https?:[^)\s]{1,500}\))/m;

/** @type {(span: string) => View} */
function format(span) {
  if (span[0] === '`') return html`<code>${span.slice(1, -1)}</code>`;
  if (span[0] === '[') return span.slice(1).replace('](', ' (');
  return html`<strong>${span[0] === '*' ? span.slice(2, -2) : span.replace(/^#+ /, '')}</strong>`;
}

/** Tidies the commonest Markdown. Nothing in it becomes a link or an image. @type {(props: {text: string}) => View} */
export const StoreText = ({ text }) => html`<p class="app-text">
  ${text.trim().split(MARKDOWN).map((span, index) => (index % 2 ? format(span) : span))}
</p>`;

/** Plain text unless the address is a web page. @type {(props: {address: string, children: View}) => View} */
export function StoreLink({ address, children }) {
  if (!/^https?:\/\//i.test(address)) return children;
  return html`<span class="links">
    <a href=${address} target="_blank" rel="noreferrer">${children}<${Icon} name="external-link" /></a>
  </span>`;
}

/** Stores give days without a zone, so the day must not shift. @type {(text: string) => string} */
export function storeDate(text) {
  const date = new Date(text.match(/^\d{4}-\d\d-\d\d/)?.[0] ?? '');
  if (Number.isNaN(date.getTime())) return text;
  return date.toLocaleDateString(undefined, { dateStyle: 'medium', timeZone: 'UTC' });
}
