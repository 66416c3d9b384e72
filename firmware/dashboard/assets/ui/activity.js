// Recent events, derived from the task history.

import { groupBy } from '../lib/format.js';
import { node, nodes, taskHistory, taskName } from '../lib/live.js';
import { href } from '../lib/router.js';
import { failureOf } from '../lib/status.js';
import { Ago, Empty } from './feedback.js';
import { html, withCode } from './html.js';

/** @import {Task, Tone, View} from '../lib/types.js' */
/** @typedef {{at: number, subject: string, link: string, text: string, tone: Tone, nodeId: string | null}} Entry */

const STARTING_STATES = ['new', 'pending', 'assigned', 'accepted', 'preparing', 'ready', 'starting'];

/** @type {(task: Task, previous?: Task) => string} */
function describeStart(task, previous) {
  if (!task.board) return task.desired === 'running' ? 'is waiting for a node' : 'was not scheduled';
  const place = node(task.board)?.name ?? 'a removed node';
  const origin = node(previous?.board);
  if (origin && origin.id !== task.board && task.cause !== 'updated') {
    const reason = {
      moved: task.is_failover && (origin.state === 'down' ? 'is unreachable' : 'was unreachable'),
      balanced: 'had a higher load',
    }[task.cause];
    return `moved from ${origin.name} to ${place}${reason ? `: ${origin.name} ${reason}` : ''}`;
  }
  if (STARTING_STATES.includes(task.state)) return `is starting on ${place}`;
  return `${{ updated: 'was updated', restarted: 'restarted' }[task.cause] ?? 'started'} on ${place}`;
}

/** @type {(task: Task, previous?: Task) => Entry} */
function entryOf(task, previous) {
  const shared = { subject: taskName(task), link: href('services', task.name), nodeId: task.board };
  if (!['failed', 'rejected'].includes(task.state)) {
    return { ...shared, at: task.created_at, text: describeStart(task, previous), tone: 'neutral' };
  }
  return { ...shared, at: task.since, text: `failed: ${failureOf(task)}`, tone: 'bad' };
}

/** @type {() => Entry[]} */
function nodeFailures() {
  return nodes().filter((it) => it.state === 'down').map(({ id, name, since }) => (
    { at: since, subject: name, link: href('nodes', id), text: 'went down', tone: 'bad', nodeId: id }));
}

/** @type {(props: {serviceIds?: string[], nodeId?: string, limit?: number}) => View} */
export function Activity({ serviceIds, nodeId, limit = 8 }) {
  const history = taskHistory().filter((it) => serviceIds?.includes(it.service) ?? true);
  const slots = groupBy(history.sort((one, other) => one.created - other.created), (it) => `${it.service} ${it.slot}`);
  const entries = [...slots.values()]
    .flatMap((slot) => slot.map((task, index) => entryOf(task, slot[index - 1])))
    .concat(serviceIds ? [] : nodeFailures())
    .filter((it) => !nodeId || it.nodeId === nodeId)
    .sort((one, other) => one.at - other.at)
    .reverse();
  if (entries.length === 0) return html`<${Empty} icon="activity" title="No activity yet" />`;
  // Repetitions share a line, so that a crash loop does not displace everything else.
  const distinct = [...groupBy(entries, (it) => `${it.subject} ${it.text}`)].slice(0, limit);
  return html`<ol class="activity">
    ${distinct.map(([key, [{ at, subject, link, text, tone }, ...earlier]]) => html`<li key=${key} class=${tone}>
      <p><a href=${link}>${subject}</a> ${withCode(text)}</p>
      <p class="muted small"><${Ago} time=${at} />${tone === 'bad' && earlier.length > 0 && ' · repeatedly'}</p>
    </li>`)}
  </ol>`;
}
