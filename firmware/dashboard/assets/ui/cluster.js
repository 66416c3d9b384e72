// A node's load.

import { readings } from '../lib/live.js';
import { Meter } from './feedback.js';
import { html } from './html.js';

/** @import {View} from '../lib/types.js' */

/** @type {(props: {id: string}) => View} */
export function NodeMeters({ id }) {
  const latest = readings(id);
  if (!latest) return html`<p class="muted small">No readings</p>`;
  return html`<div class="meters">
    <${Meter} label="CPU" value=${latest.cpu_percent / 100} />
    <${Meter} label="Memory" value=${latest.memory_used_bytes / latest.memory_total_bytes} />
    <${Meter} label="Disk" value=${latest.disk_used_bytes / latest.disk_total_bytes} />
  </div>`;
}
