// Shows a store's text and links, which are untrusted.

import { html, Icon, loadStyles, useMemo } from '../../ui.js';
import { lexer } from '../../vendor/marked.mjs';

await loadStyles('/pages/apps.css');

/** @import {View} from '../../lib/types.js' */
/** @import {Token} from '../../vendor/marked.mjs' */

/** The time to parse emphasis grows with the square of its marks. A text with more is shown as it is. */
const MARKS_MAX = 1000;
const DEPTH_MAX = 12;

/** The elements for the tokens that only contain others. @type {Record<string, string>} */
const ELEMENTS = { paragraph: 'p', heading: 'h3', strong: 'strong', em: 'em', del: 's', blockquote: 'blockquote' };

/** HTML stays text, and an image becomes its description. @type {(token: Token, depth: number) => View} */
function render(token, depth) {
  if (depth > DEPTH_MAX) return token.raw;
  /** @type {(parent: Token) => View} */
  const content = (parent) => parent.tokens?.map((child) => render(child, depth + 1)) ?? parent.text;
  if (Object.hasOwn(ELEMENTS, token.type)) return html`<${ELEMENTS[token.type]}>${content(token)}<//>`;
  switch (token.type) {
    case 'br':
      return html`<br />`;
    case 'codespan':
      return html`<code>${token.text}</code>`;
    case 'code':
      return html`<pre>${token.text}</pre>`;
    case 'link':
      return html`<${StoreLink} address=${token.href}>${token.text ? content(token) : token.href}<//>`;
    case 'list':
      return html`<${token.ordered ? 'ol' : 'ul'} start=${token.start || undefined}>
        ${token.items?.map((item) => html`<li>${content(item)}</li>`)}
      <//>`;
    case 'table':
      return html`<table>
        <thead><tr>
          ${token.header?.map((cell) => html`<${cell.text ? 'th' : 'td'}>${content(cell)}<//>`)}
        </tr></thead>
        <tbody>
          ${token.rows?.map((row) => html`<tr>${row.map((cell) => html`<td>${content(cell)}</td>`)}</tr>`)}
        </tbody>
      </table>`;
    default:
      return content(token);
  }
}

/** @type {(text: string) => Token[] | undefined} */
function parse(text) {
  if ((text.match(/[*_~]/g)?.length ?? 0) > MARKS_MAX) return undefined;
  try {
    return lexer(text, { gfm: true, breaks: true });
  } catch {
    // Thousands of nested quotations overflow the stack.
    return undefined;
  }
}

/** Shows Markdown. Nothing in it is loaded or run. @type {(props: {text: string}) => View} */
export function StoreText({ text }) {
  const content = useMemo(() => parse(text)?.map((token) => render(token, 0)), [text]);
  return html`<div class="app-text">${content ?? html`<pre>${text}</pre>`}</div>`;
}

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
