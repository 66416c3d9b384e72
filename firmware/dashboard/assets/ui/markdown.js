// Turns Markdown into elements. HTML in it stays text, and nothing is loaded unless the caller does so.

import { html } from './html.js';

/** @import {View} from '../lib/types.js' */
/** @import {Token} from '../vendor/marked.mjs' */
/** @typedef {Record<string, (token: Token, content: View) => View>} Renderers The caller's elements, by token type. */

const DEPTH_MAX = 12;

/** The elements for the tokens that only contain others. @type {Record<string, string>} */
const ELEMENTS = { paragraph: 'p', heading: 'h3', strong: 'strong', em: 'em', del: 's', blockquote: 'blockquote' };

/** By default, a link or an image becomes its text. @type {(token: Token, renderers: Renderers, depth?: number) => View} */
export function renderMarkdown(token, renderers, depth = 0) {
  if (depth > DEPTH_MAX) return token.raw;
  /** @type {(parent: Token) => View} */
  const content = (parent) => parent.tokens?.map((child) => renderMarkdown(child, renderers, depth + 1)) ?? parent.text;
  if (Object.hasOwn(renderers, token.type)) return renderers[token.type](token, content(token));
  if (Object.hasOwn(ELEMENTS, token.type)) return html`<${ELEMENTS[token.type]}>${content(token)}<//>`;
  switch (token.type) {
    case 'br':
      return html`<br />`;
    case 'codespan':
      return html`<code>${token.text}</code>`;
    case 'code':
      return html`<pre>${token.text}</pre>`;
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
