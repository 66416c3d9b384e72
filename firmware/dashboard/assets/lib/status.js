// Summarizes the state of an object as a label and a tone, the same way on every page.

import { capitalize } from './format.js';
import { node, problemsOf, service, servicesOf, tasksOf } from './live.js';

/** @import {ProblemKind} from './api-types.js' */
/** @import {Node, Problem, Service, Status, Task, Tone} from './types.js' */

/** Most urgent first. @type {Tone[]} */
const TONES = ['bad', 'warning', 'busy', 'good', 'neutral'];

/** @type {Partial<Record<ProblemKind, Status>>} */
const PROBLEM_STATUS = {
  node_down: { tone: 'bad', label: 'Down' },
  volume_unavailable: { tone: 'bad', label: 'Unavailable' },
  restarts_exhausted: { tone: 'bad', label: 'Failed' },
  crash_loop: { tone: 'bad', label: 'Crash loop' },
  task_failed: { tone: 'bad', label: 'Failed' },
};

/** A task's error field also reports the normal steps of a start. @type {(task: Task) => boolean} */
const hasError = ({ error, wait }) => Boolean(error) && wait !== 'starting';

/** Why a task failed. @type {(task: Task) => string} */
export const failureOf = ({ is_plain_exit, exit_code, error, message }) =>
  is_plain_exit ? `exit code ${exit_code}` : error || message;

/** @type {(one: Status, other: Status) => number} */
export const byUrgency = (one, other) => TONES.indexOf(one.tone) - TONES.indexOf(other.tone);

/** @type {(task: Task) => boolean} */
const isOnLostNode = (task) => node(task.board)?.state === 'down';

/** @type {(problem: Problem) => Status} */
export function problemStatus({ kind, id, label, is_starting }) {
  if (kind !== 'degraded') return PROBLEM_STATUS[kind] ?? { tone: 'warning', label: capitalize(label) };
  const current = tasksOf(id).filter((it) => it.desired === 'running');
  const isStuck = current.some((it) => hasError(it) || isOnLostNode(it));
  if (is_starting ?? !isStuck) return { tone: 'busy', label: 'Starting' };
  return service(id)?.running ? { tone: 'warning', label: 'Degraded' } : { tone: 'bad', label: 'Down' };
}

/** @type {(service: Service) => Status} */
export function serviceStatus({ id, is_stopped, update, mode, running, desired, schedule }) {
  if (is_stopped) return { tone: 'neutral', label: 'Stopped' };
  const [problem] = problemsOf(id).map(problemStatus).sort(byUrgency);
  if (problem && problem.tone !== 'busy') return problem;
  if (update?.state === 'updating') return { tone: 'busy', label: 'Updating' };
  if (update?.state === 'rollback_started') return { tone: 'busy', label: 'Rolling back' };
  if (problem) return problem;
  if (running > 0) return { tone: 'good', label: 'Running' };
  if (!mode.endsWith('job')) return { tone: 'neutral', label: desired === 0 ? 'Stopped' : 'Completed' };
  const [task] = tasksOf(id).filter((it) => it.desired === 'running').map(taskStatus).sort(byUrgency);
  if (task && task.tone !== 'neutral') return task;
  return { tone: 'neutral', label: schedule ? 'Scheduled' : 'Completed' };
}

/** The most urgent status among a stack's services. @type {(name: string) => Status} */
export const stackStatus = (name) =>
  servicesOf(name).map(serviceStatus).sort(byUrgency)[0] ?? { tone: 'neutral', label: 'No services' };

/** @type {(node: Node) => Status} */
export function nodeStatus({ state, availability, problems }) {
  if (state !== 'ready') return { tone: 'bad', label: state === 'down' ? 'Down' : 'Unreachable' };
  if (availability !== 'active') return { tone: 'neutral', label: availability === 'drain' ? 'Drained' : 'Paused' };
  return problems ? { tone: 'warning', label: 'Warning' } : { tone: 'good', label: 'Ready' };
}

/** @type {(task: Task) => Status} */
export function taskStatus(task) {
  const label = capitalize(task.state);
  if (['failed', 'rejected'].includes(task.state)) return { tone: 'bad', label };
  if (task.state === 'complete') return { tone: 'neutral', label: 'Completed' };
  if (['shutdown', 'remove', 'orphaned'].includes(task.state)) return { tone: 'neutral', label: 'Stopped' };
  if (isOnLostNode(task)) return { tone: 'bad', label: 'Node down' };
  if (task.state !== 'running') return { tone: hasError(task) ? 'warning' : 'busy', label };
  return task.desired === 'running' ? { tone: 'good', label } : { tone: 'busy', label: 'Stopping' };
}

/** @type {(service: Service) => string} */
export const replicas = ({ running, desired, completed, mode }) =>
  mode.endsWith('job') ? `${completed} completed` : `${running} of ${desired}`;
