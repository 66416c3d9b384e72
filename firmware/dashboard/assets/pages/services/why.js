// The cluster's explanation of a service's or node's state.

import { get, url } from '../../lib/api.js';
import { Ago, html, Resource, useResource } from '../../ui.js';

/** @import {View} from '../../lib/types.js' */

/** @param {string} message A server's message, with commands in backticks. @returns {View} */
export function withCode(message) {
  return message.split(/`([^`]+)`/).map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}

/** @param {{id: string}} props @returns {View} */
export function Why({ id }) {
  const why = useResource((signal) => get(url`/bramble/why?of=${id}`, { signal }), [id], { interval: 2000 });
  return html`<${Resource} of=${why}>${({ answer, is_fine, facts, decisions }) => html`
    <p>${withCode(answer)}</p>
    ${facts.length + decisions.length > 0 && html`<details open=${!is_fine}>
      <summary>Why?</summary>
      <ul class="findings">
        ${facts.map(({ about, text }) => html`<li><span class="strong">${about}</span> ${withCode(text)}</li>`)}
        ${decisions.slice(-3).map(({ at, text }) => html`
          <li class="muted"><${Ago} time=${at} />: ${withCode(text)}</li>`)}
      </ul>
    </details>`}`}
  <//>`;
}
