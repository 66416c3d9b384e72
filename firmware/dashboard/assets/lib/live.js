// The cluster's current state, from `/bramble/live`. A component that reads it renders again when it changes.

import { batch, computed, effect, signal } from '../vendor/signals.mjs';
import { ApiError, jsonLines, request } from './api.js';
import { byName, compareText, groupBy } from './format.js';

/** @import {Cluster, Node, PendingNode, Problem, Readings, Service, Stack, Task} from './types.js' */

const RETRY_DELAY = 500;
// The stream has a line at least every 2.5 s. Its first line can be large, or wait for an election.
const SILENCE_TIMEOUT = 4000;
const CONNECT_TIMEOUT = 15000;

export const connection = signal(/** @type {'connecting' | 'open' | 'lost'} */ ('connecting'));
/** The node's error message, if it responds but cannot serve the stream. */
export const refusal = signal('');
export const isVisible = signal(!document.hidden);

/**
 * Objects by kind and ID. Each kind is a signal, so that new readings do not render lists of services.
 * @type {Record<string, {value: Map<string, any>}>}
 */
const tables = Object.fromEntries(
  ['cluster', 'board', 'applicant', 'readings', 'service', 'task'].map((kind) => [kind, signal(new Map())]),
);
let clockOffset = 0;

/** Follows the cluster while the tab is visible: all tabs share the browser's six connections. @type {() => void} */
export function follow() {
  document.addEventListener('visibilitychange', () => {
    isVisible.value = !document.hidden;
  });
  effect(() => {
    if (connection.peek() === 'open') connection.value = 'connecting';
    return isVisible.value ? connect() : undefined;
  });
}

/** Keeps the stream open until the returned function is called. @type {() => () => void} */
function connect() {
  let attempt = new AbortController();
  let isStopped = false;
  /** @type {() => void} */
  const reportLoss = () => {
    connection.value = 'lost';
  };
  // This timer spans attempts, so a quick reconnection after a leader change is not reported.
  let lossTimer = setTimeout(reportLoss, SILENCE_TIMEOUT);
  queueMicrotask(async () => {
    while (!isStopped) {
      attempt = new AbortController();
      await readStream(attempt, () => {
        clearTimeout(lossTimer);
        lossTimer = setTimeout(reportLoss, SILENCE_TIMEOUT);
      });
      await new Promise((resolve) => setTimeout(resolve, RETRY_DELAY));
    }
  });
  return () => {
    isStopped = true;
    clearTimeout(lossTimer);
    attempt.abort();
  };
}

/** @type {() => string | undefined} */
const leaderId = () => nodes().find((it) => it.role === 'leader')?.id;

/** Returns when the stream ends or stalls. @type {(attempt: AbortController, onLine: () => void) => Promise<void>} */
async function readStream(attempt, onLine) {
  let timer = setTimeout(() => attempt.abort(), CONNECT_TIMEOUT);
  let isSnapshot = true;
  try {
    for await (const change of jsonLines(await request('/bramble/live', { signal: attempt.signal }))) {
      attempt.signal.throwIfAborted();
      clearTimeout(timer);
      timer = setTimeout(() => attempt.abort(), SILENCE_TIMEOUT);
      onLine();
      const previousLeader = leaderId();
      batch(() => apply(change, isSnapshot));
      // A stream stays with the node that began it, but only the leader has readings and pending nodes.
      if (!isSnapshot && leaderId() && leaderId() !== previousLeader) break;
      isSnapshot = false;
    }
  } catch (error) {
    refusal.value = error instanceof ApiError && error.status !== 0 ? error.message : '';
  }
  clearTimeout(timer);
}

/** @type {(change: {at: number, put: Record<string, object>, gone: string[]}, isSnapshot: boolean) => void} */
function apply({ at, put, gone }, isSnapshot) {
  clockOffset = at - Date.now();
  const changed = groupBy([...gone, ...Object.keys(put)], (key) => key.split(' ')[0]);
  for (const [kind, table] of Object.entries(tables)) {
    if (!isSnapshot && !changed.has(kind)) continue;
    const objects = new Map(isSnapshot ? [] : table.value);
    for (const key of changed.get(kind) ?? []) {
      const id = key.slice(kind.length + 1);
      if (key in put) objects.set(id, put[key]);
      else objects.delete(id);
    }
    table.value = objects;
  }
  connection.value = 'open';
  refusal.value = '';
}

/** @type {(kind: string) => any[]} */
const sorted = (kind) => [...tables[kind].value.values()].sort(byName);
const allTasks = computed(() =>
  [...tables.task.value.values()].sort((one, other) => byName(one, other) || compareText(one.slot, other.slot)));
const allServices = computed(() => sorted('service'));

/** The cluster's time in milliseconds. @type {() => number} */
export const now = () => Date.now() + clockOffset;

/** @type {() => boolean} */
export const hasSnapshot = () => tables.cluster.value.size > 0;

/** @type {() => Cluster} */
export const cluster = () => tables.cluster.value.get('') ?? { has_quorum: false };

/** The zone of schedules that name none. @type {() => string} */
export const clusterZone = () => cluster().time_zone ?? 'UTC';

/** The zone for a new schedule: none if the cluster has one, or else the browser's. @type {() => string} */
export const initialZone = () => (cluster().time_zone ? '' : Intl.DateTimeFormat().resolvedOptions().timeZone);

/** Whether the state is known to be up to date. @type {() => boolean} */
export const isCurrent = () => connection.value === 'open' && cluster().has_quorum;

/** @type {() => Node[]} */
export const nodes = () => sorted('board').filter((it) => !it.has_left);

/** @type {(idOrName: string | null | undefined) => Node | undefined} */
export const node = (idOrName) => tables.board.value.get(idOrName ?? '') ?? nodes().find((it) => it.name === idOrName);

/** @type {() => PendingNode[]} */
export const pendingNodes = () => sorted('applicant');

/** @type {(nodeId: string) => Readings | undefined} */
export const readings = (nodeId) => tables.readings.value.get(nodeId);

/** @type {() => Service[]} */
export const services = () => [...allServices.value];

/** @type {(idOrName: string) => Service | undefined} */
export const service = (idOrName) =>
  tables.service.value.get(idOrName) ?? services().find((it) => it.name === idOrName);

/** @type {(stack: string) => Service[]} */
export const servicesOf = (stack) => services().filter((it) => it.stack === stack);

/** The stacks that run something, unlike those that hold a shared folder. @type {() => Stack[]} */
export const applicationStacks = () => stacks().filter((stack) => !stack.shared_folder);

/** @type {(name: string) => boolean} */
export const hasStack = (name) => services().some((service) => service.stack === name);

/** @type {() => Stack[]} */
export function stacks() {
  const groups = groupBy(services().filter((it) => it.stack), (it) => it.stack ?? '');
  return Array.from(groups, ([name, members]) => ({
    name,
    revision: members[0].stack_revision ?? null,
    is_stopped: members.every((it) => it.is_stopped),
    shared_folder: members[0].shared_folder,
  })).sort(byName);
}

/** All tasks, including replaced ones. @type {() => Task[]} */
export const taskHistory = () => [...allTasks.value];

/** The tasks that should be running. @type {() => Task[]} */
export const tasks = () => allTasks.value.filter((it) => it.desired === 'running');

/** A service's tasks, including replaced ones. @type {(serviceId: string) => Task[]} */
export const tasksOf = (serviceId) => allTasks.value.filter((it) => it.service === serviceId);

/** @type {(nodeId: string) => Task[]} */
export const tasksOn = (nodeId) => tasks().filter((it) => it.board === nodeId);

/** `web.2`, or `agent.pi-1` in a global service. @type {(task: Task) => string} */
export const taskName = (task) => `${task.name}.${tables.board.value.get(task.slot)?.name ?? task.slot}`;

/** Most urgent first. @type {() => Problem[]} */
export const problems = () => cluster().problems ?? derivedProblems();

/** @type {(id: string) => Problem[]} */
export const problemsOf = (id) => problems().filter((it) => it.id === id);

/** An older leader reports no problems. @type {() => Problem[]} */
function derivedProblems() {
  /** @type {Omit<Problem, 'id' | 'name'>} */
  const down = { kind: 'node_down', object: 'node', label: 'unreachable', text: 'is unreachable' };
  /** @type {Omit<Problem, 'id' | 'name'>} */
  const degraded = { kind: 'degraded', object: 'service', label: 'degraded', text: 'is missing tasks' };
  const incomplete = services().filter((it) => it.running < it.desired && !it.mode.endsWith('job'));
  return [
    ...nodes().filter((it) => it.state !== 'ready').map(({ id, name }) => ({ id, name, ...down })),
    ...incomplete.map(({ id, name }) => ({ id, name, ...degraded })),
  ];
}
