// Problems, and a node's load.

import { readings } from '../lib/live.js';
import { currentHash, href } from '../lib/router.js';
import { problemStatus } from '../lib/status.js';
import { useState } from '../vendor/hooks.mjs';
import { Button } from './buttons.js';
import { Meter, Notice } from './feedback.js';
import { html } from './html.js';

/** @import {Problem, View} from '../lib/types.js' */

const PROBLEM_LIMIT = 3;
const EXIT_KINDS = ['crash_loop', 'restarts_exhausted', 'task_failed'];

/** @type {Record<string, string>} */
const NEXT_STEPS = {
  node_down: 'Check its power and network cable. If it is broken, replace it from its page.',
  volume_unavailable: 'Bring back a node that has a copy, or restore a backup.',
  restarts_exhausted: 'Find the cause in the logs, fix it, then restart the service.',
  crash_loop: 'The logs usually show the cause. If this began with a change, roll it back.',
  task_failed: 'Find the cause in the logs, fix it, then restart the service.',
  data_at_risk: 'Back up its data, then correct the Compose file and deploy again.',
  update_paused: 'Roll the update back, or fix the cause and deploy again.',
  degraded: 'The service page explains what its tasks are waiting for.',
  volume_degraded: 'Keep both nodes running until the second copy is in sync.',
  node_warning: 'The warning clears once its cause is fixed. The node’s log has details.',
};

/** The label and route of the page that helps with a problem. @type {(problem: Problem) => [string, string]} */
function destination({ kind, object, id, name }) {
  if (object === 'node') return ['View node', href('nodes', id)];
  if (object === 'volume') return ['View volume', href('storage', id)];
  if (EXIT_KINDS.includes(kind)) return ['View logs', href('services', name, 'logs')];
  return ['View service', href('services', name)];
}

/** @type {(props: {problems: Problem[]}) => View} */
export function Problems({ problems }) {
  const [isExpanded, setExpanded] = useState(false);
  const shown = isExpanded ? problems : problems.slice(0, PROBLEM_LIMIT);
  return problems.length > 0 && html`<section class="problems" aria-label="Problems">
    ${shown.map((problem) => {
      const { kind, id, name, text } = problem;
      const [label, link] = destination(problem);
      const action = link !== currentHash() && html`<${Button} small href=${link}>${label}<//>`;
      return html`<${Notice} key=${kind + id} tone=${problemStatus(problem).tone} title="${name} ${text}"
        actions=${action}>${action && NEXT_STEPS[kind]}<//>`;
    })}
    ${problems.length > PROBLEM_LIMIT && html`<${Button} kind="ghost" small onClick=${() => setExpanded(!isExpanded)}>
      ${isExpanded ? 'Show fewer' : `Show all ${problems.length} problems`}
    <//>`}
  </section>`;
}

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
