// The current and the ended tasks of a service.

import { get, url } from '../../lib/api.js';
import { node, taskName, tasksOf } from '../../lib/live.js';
import { href } from '../../lib/router.js';
import { taskStatus } from '../../lib/status.js';
import {
  Ago, Badge, Button, Card, Dialog, Empty, html, Resource, Table, useResource, useState, withCode,
} from '../../ui.js';

/** @import {Service, Task, View} from '../../lib/types.js' */

const ENDED = ['complete', 'shutdown', 'failed', 'rejected', 'orphaned', 'remove'];
const EXIT_CODES = { 126: 'not executable', 127: 'command not found', 137: 'killed', 139: 'crashed', 143: 'stopped' };
const CAUSES = { restarted: 'Restarted', updated: 'Replaced by an update', moved: 'Moved', balanced: 'Rebalanced' };
const EXITS_SHOWN = 20;
const HEALTH_INTERVAL = 5000;
// Each task needs a request. The health of further tasks is read on demand.
const HEALTH_POLLED = 8;

/** @param {{id: string | null}} props @returns {View} */
export function NodeLink({ id }) {
  const found = node(id);
  if (!found) return html`<span class="muted">${id ? 'Removed node' : 'Not assigned'}</span>`;
  return html`<a href=${href('nodes', found.id)}>${found.name}</a>`;
}

/** @param {Task} task @param {AbortSignal} signal @returns {Promise<Record<string, any>>} Docker's `Health`. */
async function readHealth(task, signal) {
  return (await get(url`/containers/${task.id}/json`, { query: { node: task.board }, signal })).State.Health ?? {};
}

/** @param {Task[]} tasks @param {AbortSignal} signal @returns {Promise<Map<string, Record<string, any>>>} */
async function readAllHealth(tasks, signal) {
  const health = new Map();
  // A container can disappear at any time. Its dialog shows the error.
  for (const task of tasks) health.set(task.id, await readHealth(task, signal).catch(() => undefined));
  return health;
}

/** @param {{task: Task, onClose: () => void}} props @returns {View} */
function HealthDialog({ task, onClose }) {
  const health = useResource((signal) => readHealth(task, signal), [task.id], { interval: HEALTH_INTERVAL });
  const columns = [
    { title: 'Time', cell: (check) => html`<${Ago} time=${check.End} />` },
    { title: 'Exit code', cell: (check) => String(check.ExitCode) },
    { title: 'Output', cell: (check) => html`<span class="mono verbatim">${check.Output || '–'}</span>` },
  ];
  return html`<${Dialog} wide title=${`Health checks of ${taskName(task)}`} onClose=${onClose}>
    <${Resource} of=${health}>${({ Log }) => html`
      <${Table} label="Health checks" rows=${[...(Log ?? [])].reverse()} rowKey=${(check) => check.Start}
        columns=${columns} empty=${html`<${Empty} title="No health check has run" />`} />`}
    <//>
  <//>`;
}

/** @param {{health?: Record<string, any>, onOpen: () => void}} props @returns {View} */
function Health({ health, onOpen }) {
  if (health && !health.Status) return html`<span class="muted">No health check</span>`;
  const passing = health?.Status === 'healthy' ? 'Healthy' : 'Starting';
  return html`<div class="row">
    ${health?.FailingStreak
      ? html`<span class="text-bad verbatim">Failing: ${health.Log.at(-1)?.Output.trim().slice(0, 200)}</span>`
      : health && html`<span>${passing}</span>`}
    <${Button} small kind="ghost" onClick=${onOpen}>Show checks<//>
  </div>`;
}

/** @param {{task: Task}} props @returns {View} */
export function TaskState({ task }) {
  return html`<div>
    <${Badge} ...${taskStatus(task)} />
    ${task.error && html`<div class="small muted verbatim">${withCode(task.error)}</div>`}
  </div>`;
}

/** @param {{service: Service}} props @returns {View} */
export function Tasks({ service }) {
  const [opened, setOpened] = useState(/** @type {Task | null} */ (null));
  const rows = tasksOf(service.id).filter((task) => task.desired === 'running');
  const started = rows.filter((it) => ['starting', 'running'].includes(it.state) && node(it.board)?.state === 'ready');
  const polled = started.slice(0, HEALTH_POLLED);
  const states = polled.map((task) => task.id + task.state).join();
  const health = useResource((signal) => readAllHealth(polled, signal), [states], { interval: HEALTH_INTERVAL });
  const columns = [
    { title: 'Task', cell: (task) => html`<span class="strong" title=${task.id}>${taskName(task)}</span>` },
    { title: 'Node', cell: (task) => html`<${NodeLink} id=${task.board} />` },
    { title: 'State', cell: (task) => html`<${TaskState} task=${task} />` },
    { title: 'Since', cell: (task) => html`<${Ago} time=${task.since} />` },
    {
      title: 'Health',
      cell: (task) => (started.includes(task)
        ? html`<${Health} health=${health.data?.get(task.id)} onOpen=${() => setOpened(task)} />`
        : '–'),
    },
  ];
  return html`
    <${Card} title="Tasks" flush>
      <${Table} label="Tasks" rows=${rows} rowKey=${(task) => task.id} columns=${columns}
        empty=${html`<${Empty} title="No current tasks" />`} />
    <//>
    ${opened && html`<${HealthDialog} task=${opened} onClose=${() => setOpened(null)} />`}`;
}

/** @param {Task} task @returns {string} */
function describeExit({ exit_code: code }) {
  if (typeof code !== 'number') return '–';
  return `Exit code ${code}${code in EXIT_CODES ? ` (${EXIT_CODES[code]})` : ''}`;
}

/** @param {{service: Service}} props @returns {View} */
export function Exits({ service }) {
  const all = [...tasksOf(service.id)].sort((one, other) => one.created - other.created);
  const rows = all.filter((task) => ENDED.includes(task.state)).sort((one, other) => other.since - one.since);
  /** @param {Task} task @returns {string} */
  const outcome = (task) => CAUSES[all.find((it) => it.slot === task.slot && it.created > task.created)?.cause ?? ''];
  /** @param {Task} task @returns {Task} */
  const withoutExitCode = (task) => (task.is_plain_exit ? { ...task, error: '' } : task);
  const columns = [
    { title: 'Task', cell: (task) => html`<span title=${task.id}>${taskName(task)}</span>` },
    { title: 'Node', wide: true, cell: (task) => html`<${NodeLink} id=${task.board} />` },
    { title: 'State', cell: (task) => html`<${TaskState} task=${withoutExitCode(task)} />` },
    { title: 'Exit', cell: describeExit },
    { title: 'Ended', cell: (task) => html`<${Ago} time=${task.since} />` },
    { title: 'Afterwards', wide: true, cell: (task) => outcome(task) ?? '–' },
  ];
  if (rows.length === 0) return html`<${Card} title="Restarts and exits"><p class="muted">No task has exited.</p><//>`;
  return html`<${Card} title="Restarts and exits" description="The latest exits of each replica." flush
    actions=${html`<${Button} small href=${href('services', service.name, 'logs')}>View output<//>`}>
    <${Table} label="Exits" rows=${rows.slice(0, EXITS_SHOWN)} rowKey=${(task) => task.id} columns=${columns} />
  <//>`;
}
