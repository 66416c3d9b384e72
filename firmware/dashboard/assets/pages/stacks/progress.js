// Follows a deployment, rollback or update in the live state until its services run or fail.

import { isCurrent, now, problemsOf, servicesOf, stacks, tasksOf } from '../../lib/live.js';
import { href, navigate } from '../../lib/router.js';
import { failureOf } from '../../lib/status.js';
import { Button, Card, html, Notice, Progress, signal, useEffect, useState, withCode } from '../../ui.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('../../lib/types.js').Service} Service
 *
 * @typedef {object} Rollout
 * @property {string} stack
 * @property {string} label Such as "Deployment".
 * @property {number} since The cluster time at its start.
 * @property {number} previous The revision before it; 0 if there was none.
 * @property {Set<string>} reverted The services whose automatic rollback is from an earlier update.
 */

/** How long an outcome must hold. The live state lags, and a container can exit right after its start. */
const SETTLE_MS = { busy: 0, failed: 1500, done: 3000 };
/** A failure after this much success, such as that of a node, is not blamed on the rollout. */
const WATCH_MS = 60_000;
/** Applications often exit once or twice until their database is up. */
const MAX_FAILURES = 3;
const FATAL_PROBLEMS = ['crash_loop', 'restarts_exhausted', 'task_failed'];

/** The last rollout that this tab started. */
const latest = signal(/** @type {Rollout | null} */ (null));

/**
 * Makes a change, then opens the stack's page with its progress.
 * @param {string} stack
 * @param {string} label
 * @param {() => Promise<unknown>} change
 * @returns {Promise<void>}
 */
export async function track(stack, label, change) {
  const reverted = new Set(servicesOf(stack).filter(isReverted).map((service) => service.id));
  const rollout = { stack, label, since: now(), previous: revisionOf(stack), reverted };
  const [origin, dialog] = [location.hash, document.querySelector('dialog[open]')];
  await change();
  latest.value = rollout;
  // During a long build, the user can close the dialog and continue to edit, or go elsewhere.
  if (location.hash === origin) navigate(href('stacks', stack), { force: dialog?.isConnected });
}

/**
 * @param {string} stack
 * @returns {Rollout | null}
 */
export function rolloutOf(stack) {
  return latest.value?.stack === stack ? latest.value : null;
}

/** @returns {void} */
export function dismissRollout() {
  latest.value = null;
}

/**
 * @param {string} name
 * @returns {number} The current revision of a stack; 0 if it has none.
 */
export function revisionOf(name) {
  return stacks().find((stack) => stack.name === name)?.revision ?? 0;
}

/**
 * @param {string} name
 * @returns {boolean} Whether the stack is known to have no stored files. An older leader does not report that.
 */
export function lacksFiles(name) {
  return !revisionOf(name) && servicesOf(name).every((service) => service.version !== undefined);
}

/**
 * @param {{rollout: Rollout, onRollBack: () => Promise<void>}} props
 * @returns {View}
 */
export function RolloutProgress({ rollout, onRollBack }) {
  const { stack, label, previous } = rollout;
  const steps = servicesOf(stack).map((service) => ({ name: service.name, ...stepOf(service, rollout) }));
  const open = steps.filter((step) => step.state !== 'done');
  const failed = open.filter((step) => step.state === 'failed');
  // Without a connection, the state may still be that from before the change.
  const isDone = open.length === 0 && steps.length > 0 && isCurrent();
  const current = failed.length > 0 ? 'failed' : isDone ? 'done' : 'busy';
  const [settled, setSettled] = useState('busy');
  useEffect(() => {
    const timers = [setTimeout(() => setSettled(current), SETTLE_MS[current])];
    if (current === 'done') timers.push(setTimeout(dismissRollout, WATCH_MS));
    return () => timers.forEach(clearTimeout);
  }, [current]);
  const outcome = settled === current ? current : 'busy';
  const details = (outcome === 'failed' ? failed : open).map((step) => html`
    <p key=${step.name}><strong>${step.name}</strong>: ${withCode(step.detail ?? '')}</p>`);
  const dismiss = html`<${Button} small kind="ghost" icon="x" label="Dismiss" onClick=${dismissRollout} />`;
  if (outcome === 'done') {
    return html`<${Notice} tone="good" title=${`${label} complete`} actions=${dismiss}>All services are ready.<//>`;
  }
  const rollBack = previous > 0 && previous < revisionOf(stack)
    && html`<${Button} changes small icon="undo-2" onClick=${() => onRollBack()}>Roll back<//>`;
  if (outcome === 'failed') {
    return html`<${Notice} tone="bad" title=${`${label} failed`} actions=${[rollBack, dismiss]}>${details}<//>`;
  }
  const ready = steps.length - open.length;
  return html`<${Card}><div class="column" role="status">
    <${Progress} label=${`${label} in progress`} value=${ready > 0 ? ready / steps.length : undefined}
      detail=${`${ready} of ${steps.length} ready`} />
    <div class="small">${open.length > 0 ? details : 'Checking that the services stay up.'}</div>
  </div><//>`;
}

/**
 * @param {Service} service
 * @returns {boolean}
 */
function isReverted(service) {
  return service.update?.state.startsWith('rollback') ?? false;
}

/**
 * @param {Service} service
 * @param {Rollout} rollout
 * @returns {{state: 'busy' | 'failed' | 'done', detail?: string}}
 */
function stepOf(service, { since, reverted }) {
  const { state = '', message = '', failed_task } = service.update ?? {};
  const tasks = tasksOf(service.id);
  const problems = problemsOf(service.id);
  const failures = tasks.filter((task) => task.created_at >= since && ['failed', 'rejected'].includes(task.state));
  const isUpdating = state === 'updating';
  if (isUpdating) reverted.delete(service.id);
  const blamed = failures[0] ?? tasks.find((task) => task.id === failed_task);
  const cause = blamed ? failureOf(blamed) : 'a new container failed';
  if (state.endsWith('paused') && problems.length > 0) return { state: 'failed', detail: `update paused: ${cause}` };
  if (isReverted(service) && !reverted.has(service.id)) return { state: 'failed', detail: `rolled back: ${cause}` };
  const fatal = problems.find((problem) => FATAL_PROBLEMS.includes(problem.kind));
  if (fatal && !isUpdating) return { state: 'failed', detail: blamed ? cause : fatal.label };
  const isJobRunning = service.mode.endsWith('job') && service.desired > 0;
  if (!isUpdating && !isJobRunning && !problems.some((it) => it.kind === 'degraded')) return { state: 'done' };
  if (failures.length >= MAX_FAILURES) return { state: 'failed', detail: cause };
  const waiting = tasks.find((task) => task.desired === 'running' && !['running', 'complete'].includes(task.state));
  const isUnplaceable = waiting?.wait === 'unplaceable';
  const detail = waiting?.error || waiting?.message || (isUpdating ? message : 'starting');
  return { state: isUnplaceable ? 'failed' : 'busy', detail };
}
