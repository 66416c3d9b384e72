// The cluster as its boards tell it, and the way to change it.

import { signal } from '/vendor/signals-core.mjs';
import { group } from '/view.js';

const KEPT_AS = 'bramble-token';
const AGAIN_AFTER = 500;
// The live view has a line at least every 2.5 s. Its first line can be large, or wait for an election.
const SILENCE_MAX = 4000;
const CONNECT_TIMEOUT = 15000;
const SAMPLES = 900;

const objects = signal(new Map());
const readings = new Map();
// How much later the cluster's clock is than the browser's.
let ahead = 0;

export const connection = signal('opening');
export const session = {
  get token() { return localStorage.getItem(KEPT_AS); },
  begin(token) { localStorage.setItem(KEPT_AS, token); },
  end() {
    localStorage.removeItem(KEPT_AS);
    location.assign('/');
  },
};

// Asks the board; what it refuses is an error in its words.
export async function ask(path, { method = 'GET', body, file, signal } = {}) {
  const headers = { authorization: `Bearer ${session.token}` };
  if (body !== undefined) headers['content-type'] = 'application/json';
  const content = file ?? (body === undefined ? undefined : JSON.stringify(body));
  const answer = await fetch(`/api${path}`, { method, headers, body: content, signal });
  if (answer.status === 401) session.end();
  if (answer.ok) return answer;
  const told = await answer.json().catch(() => ({}));
  throw new Error(told.message ?? `the node returned ${answer.status}`);
}

export const get = async (path) => (await ask(path)).json();

// The lines of an answer, as they come.
export async function* lines(answer) {
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (;;) {
    const { value, done } = await reader.read();
    if (done) return;
    const parts = (rest + value).split('\n');
    rest = parts.pop();
    yield* parts.filter(Boolean);
  }
}

// Keeps the picture of the cluster as it is.
export async function follow() {
  for (;;) {
    const request = new AbortController();
    let timer = setTimeout(() => request.abort(), CONNECT_TIMEOUT);
    try {
      let known = [];
      for await (const line of lines(await ask('/bramble/live', { signal: request.signal }))) {
        clearTimeout(timer);
        timer = setTimeout(() => request.abort(), SILENCE_MAX);
        objects.value = known = take(new Map(known), JSON.parse(line));
        connection.value = 'open';
      }
      connection.value = 'opening';
    } catch {
      connection.value = 'failed';
    }
    clearTimeout(timer);
    await new Promise((resolve) => setTimeout(resolve, AGAIN_AFTER));
  }
}

function take(known, { at, put, gone }) {
  ahead = at - Date.now();
  for (const key of gone) known.delete(key);
  for (const [key, object] of Object.entries(put)) {
    known.set(key, object);
    if (key.startsWith('readings ')) readings.set(key, [...(readings.get(key) ?? []), { ...object, at: Date.now() }].slice(-SAMPLES));
  }
  return known;
}

export const now = () => Date.now() + ahead;

const all = (kind) => [...objects.value].filter(([key]) => key.startsWith(`${kind} `)).map(([, object]) => object);
const byName = (a, b) => a.name.localeCompare(b.name, undefined, { numeric: true });

export const cluster = () => objects.value.get('cluster ');
export const board = (id) => objects.value.get(`board ${id}`);
export const boards = () => all('board').filter((it) => !it.has_left).sort(byName);
export const applicants = () => all('applicant').sort(byName);
export const vitals = (id) => objects.value.get(`readings ${id}`);
export const history = (id) => readings.get(`readings ${id}`) ?? [];
export const service = (id) => objects.value.get(`service ${id}`);
export const services = () => all('service').sort(byName);

/**
 * The cluster's problems, most urgent first. With an older leader they are derived here.
 * @returns {{id: string, name: string, label: string, text?: string}[]}
 */
export const problems = () => cluster()?.problems ?? [
  ...boards().filter((it) => it.state !== 'ready').map((it) => ({ ...it, label: 'unreachable' })),
  ...services().filter((it) => it.running < it.desired && !it.mode.endsWith('job')).map((it) => ({ ...it, label: 'degraded' })),
];

// The tasks that there are or should be, not those that were.
export const tasks = () => all('task').filter((it) => it.desired === 'running').sort(bySlot);
export const tasksOf = (id) => all('task').filter((it) => it.service === id).sort(bySlot);

const bySlot = (a, b) => byName(a, b) || a.slot.localeCompare(b.slot, undefined, { numeric: true });

// What a person calls a task: a global service has one on each board.
export const called = (task) => `${task.name}.${board(task.slot)?.name ?? task.slot}`;

const HEALTHY = ['running', 'complete', 'shutdown'];

// What became of the tasks, the latest first, in words.
export function story(limit, service) {
  const slots = group(
    all('task').filter((task) => !service || task.service === service),
    (task) => `${task.service} ${task.slot}`,
  );
  const events = [...slots.values()].flatMap((tasks) => {
    tasks.sort((a, b) => a.created - b.created);
    return tasks.flatMap((task, number) => {
      const told = [{ at: task.created_at, order: task.created, text: began(task, tasks[number - 1]) }];
      if (task.error && !HEALTHY.includes(task.state)) {
        told.push({ at: task.since, order: task.created + 0.5, text: `${called(task)}: ${task.error}`, isBad: true });
      }
      return told;
    });
  });
  return events.sort((a, b) => b.at - a.at || b.order - a.order).slice(0, limit);
}

function began(task, before) {
  const [name, place] = [called(task), board(task.board)?.name];
  const from = board(before?.board);
  if (!place) return `${name} is waiting to be scheduled`;
  if (!before) return `${name} started on ${place}`;
  if (task.cause === 'updated') return `${name} was updated on ${place}`;
  if (!from || from.name === place) return `${name} restarted on ${place}`;
  const why = {
    moved: from.state === 'down' ? `${from.name} is unreachable` : `${from.name} became unavailable`,
    balanced: `${from.name} had a higher load`,
  }[task.cause];
  return `${name} moved from ${from.name} to ${place}${why ? `: ${why}` : ''}`;
}
