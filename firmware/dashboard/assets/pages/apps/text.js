// Shows a store's text and links, which are untrusted.

import { renderMarkdown } from '../../ui/markdown.js';
import { html, Icon, loadStyles, useMemo } from '../../ui.js';
import { lexer } from '../../vendor/marked.mjs';

await loadStyles('/pages/apps.css');

/** @import {View} from '../../lib/types.js' */
/** @import {Renderers} from '../../ui/markdown.js' */
/** @import {Token} from '../../vendor/marked.mjs' */

/** The time to parse emphasis grows with the square of its marks. A text with more is shown as it is. */
const MARKS_MAX = 1000;

/** An image becomes its description. @type {Renderers} */
const RENDERERS = {
  link: (token, content) => html`<${StoreLink} address=${token.href}>${token.text ? content : token.href}<//>`,
};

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
  const content = useMemo(() => parse(text)?.map((token) => renderMarkdown(token, RENDERERS)), [text]);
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
