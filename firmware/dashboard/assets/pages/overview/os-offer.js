// The OS update that the leader offers.

import { get } from '../../lib/api.js';
import { count } from '../../lib/format.js';
import { Ago, Button, html, Notice, useResource } from '../../ui.js';

/** @import {View} from '../../lib/types.js' */
/** @typedef {import('../../lib/api-types.js').OsUpdates} OsUpdates */

/** @type {(interval: number) => {data?: OsUpdates, reload: () => unknown}} */
export const useOsUpdates = (interval) =>
  useResource((signal) => get('/bramble/os/updates', { signal }), [], { interval });

/** @type {(props: {updates?: OsUpdates}) => View} */
export function OsOffer({ updates }) {
  if (!updates?.nodes.length) return null;
  return html`<${Notice} title="Bramble ${updates.version} is available"
    actions=${html`<${Button} small href="#/nodes?tab=os">Install update<//>`}>
    It can be installed on ${count(updates.nodes.length, 'node')}.
  <//>`;
}

/** @type {(props: {updates?: OsUpdates}) => View} */
export function LastCheck({ updates }) {
  if (!updates?.source) return null;
  const { checked_at: time, error, is_automatic: isOn } = updates;
  return html`<p class="muted small">
    <a href="#/settings/updates">OS updates</a>: ${time ? html`checked <${Ago} time=${time} />` : 'not checked yet'}.
    ${error && ' The last attempt failed.'}${!isOn && ' The daily check is off.'}
  </p>`;
}
