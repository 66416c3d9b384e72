// The daemon's and the kernel's log.

import { jsonLines, request } from '../../lib/api.js';
import { html, SelectField, useState } from '../../ui.js';
import { LogViewer } from '../services/log-viewer.js';

/** @import {Node, View} from '../../lib/types.js' */

const SOURCES = [
  { value: 'daemon', label: 'Daemon' },
  { value: 'kernel', label: 'Kernel' },
  { value: 'panic', label: 'Last kernel panic' },
];

/** @param {Response} response @returns {AsyncGenerator<import('../services/log-buffer.js').Entry>} */
async function* entries(response) {
  for await (const { time = '', text } of jsonLines(response)) yield { time, raw: text };
}

/** @param {{node: Node}} props @returns {View} */
export function NodeLogs({ node }) {
  const [source, setSource] = useState('daemon');
  /** @type {import('../services/log-viewer.js').Open} */
  const open = async (range, signal) =>
    entries(await request('/bramble/node/logs', { query: { ...range, source, node: node.id }, signal }));
  return html`
    <div class="row">
      <${SelectField} inline label="Source" value=${source} onChange=${setSource} options=${SOURCES} />
    </div>
    <${LogViewer} key=${source} name=${`${node.name}-${source}`} open=${open} />`;
}
