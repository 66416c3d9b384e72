// The cluster's explanation of a service's or node's state.

import { get, url } from '../../lib/api.js';
import { Ago, html, Resource, useResource, withCode } from '../../ui.js';

/** @import {Why as Explanation} from '../../lib/api-types.js' */
/** @import {View} from '../../lib/types.js' */

/** @param {{id: string, isExplained?: boolean}} props A problem card may already explain it. @returns {View} */
export function Why({ id, isExplained }) {
  const why = useResource((signal) => get(url`/bramble/why?of=${id}`, { signal }), [id], { interval: 2000 });
  return html`<${Resource} of=${why}>${(/** @type {Explanation} */ { answer, is_fine, facts, decisions }) => html`
    ${isExplained ? html`<p>See the problem above.</p>` : html`<p>${withCode(answer)}</p>`}
    ${(isExplained || facts.length + decisions.length > 0) && html`<details open=${!is_fine && !isExplained}>
      <summary>${isExplained ? 'Technical details' : 'Why?'}</summary>
      ${isExplained && html`<p>${withCode(answer)}</p>`}
      <ul class="findings">
        ${facts.map(({ about, text }) => html`<li><span class="strong">${about}</span> ${withCode(text)}</li>`)}
        ${decisions.slice(-3).map(({ at, text }) => html`
          <li class="muted"><${Ago} time=${at} />: ${withCode(text)}</li>`)}
      </ul>
    </details>`}`}
  <//>`;
}
