// What the loss of a node would cost each application, from `/bramble/protection`.
//
// That request rehearses every failure and wakes the backup disks, so all pages share one result. It is loaded again
// when the cluster changes, and otherwise rarely. A good result counts only for the cluster that it was loaded for.

import { useEffect } from '../vendor/hooks.mjs';
import { computed, signal } from '../vendor/signals.mjs';
import { get } from './api.js';
import { errorText, groupBy, sentence, withLocalTimes } from './format.js';
import { isCurrent, nodes, now, problems, service, services, servicesOf, tasks } from './live.js';

/** @import {Service, Status} from './types.js' */
/**
 * @typedef {import('./api-types.js').BackupSettings & {Schedule: string}} BackupSettings A response has the schedule.
 * @typedef {import('./api-types.js').EffectiveBackups} Backups
 * @typedef {import('./api-types.js').DataStatus} DataStatus
 * @typedef {import('./api-types.js').ApplicationStatus} ApplicationStatus
 * @typedef {import('./api-types.js').EncryptionStatus} Encryption
 * @typedef {import('./api-types.js').ProtectionStatus & {Default: ?BackupSettings}} Protection
 * @typedef {Status & {kind: ApplicationStatus['Loss'] | 'checking', text: string}} Loss
 */

const TICK = 1000;
const TIMEOUT = 60_000;
/** The pause between loads doubles up to the maximum while the cluster keeps changing, or the loads fail. */
const PAUSE = { min: 5000, max: 60_000 };
const MAX_AGE = { shown: 60_000, hidden: 600_000 };
/** A node reports a new volume within this time after its task starts. */
const REPORT_DELAY = 4000;

/** @type {Loss} */
const CHECKING = { kind: 'checking', tone: 'neutral', label: 'Checking data…', text: 'Checking copies and backups…' };
/** @type {Loss} */
const UNKNOWN = { kind: 'unknown', tone: 'neutral', label: 'Data risk unknown', text: 'The result is unknown.' };

const result = signal(/** @type {{data?: Protection, error?: Error, versions?: Map<string, string>}} */ ({}));
const polling = { viewers: 0, at: 0, pause: PAUSE.min, version: '', isSettled: true };
/** @type {Promise<void> | undefined} */
let pending;

/** For each application, a text that changes whenever its result may. */
const versions = computed(() => {
  const volumes = problems().filter((it) => it.object === 'volume').map((it) => [it.id, it.kind]);
  const shared = [nodes().map((it) => [it.id, it.state]), volumes];
  const placed = groupBy(tasks(), (it) => it.service);
  const all = groupBy(services().filter((it) => !it.is_proxy), (it) => it.stack ?? it.name);
  /** The runs of a scheduled job would cause a load each. @type {(service: Service) => unknown} */
  const describe = ({ id, schedule, version, running }) =>
    schedule ? id : [id, version, running > 0, [...new Set(placed.get(id)?.map((task) => task.board))].sort()];
  return new Map(Array.from(all, ([name, members]) => [name, JSON.stringify([shared, members.map(describe)])]));
});
const version = computed(() => [...versions.value.values()].join());

/** @type {() => Promise<void>} */
async function load() {
  const started = tasks().filter((it) => it.state === 'running' && now() - it.since < REPORT_DELAY);
  const recent = new Set(started.map((it) => service(it.service)).map((it) => it?.stack ?? it?.name));
  Object.assign(polling, { isSettled: recent.size === 0, version: version.peek() });
  const loadedFor = new Map([...versions.peek()].filter(([name]) => !recent.has(name)));
  result.value = await get('/bramble/protection', { signal: AbortSignal.timeout(TIMEOUT) })
    .then((data) => ({ data, versions: loadedFor }), (error) => ({ error }));
  polling.at = Date.now();
  pending = undefined;
}

/** Resolves once there is a result that was requested after this call. It never rejects. @type {() => Promise<void>} */
export async function reloadProtection() {
  await pending;
  pending ??= load();
  await pending;
}

/** @type {() => void} */
function poll() {
  if (pending || !isCurrent()) return;
  const age = Date.now() - polling.at;
  const isOutdated = polling.version !== version.value || !polling.isSettled || result.value.error;
  const isChanging = result.value.data?.Applications.some((it) => it.Volumes.some(isInProgress));
  if (age < polling.pause) return;
  if (isOutdated || (isChanging && polling.viewers > 0)) {
    polling.pause = age > 2 * polling.pause ? PAUSE.min : Math.min(PAUSE.max, 2 * polling.pause);
  } else {
    polling.pause = PAUSE.min;
    if (age < (polling.viewers > 0 ? MAX_AGE.shown : MAX_AGE.hidden)) return;
  }
  // The tab was in the background.
  if (age > 2 * MAX_AGE.hidden) result.value = {};
  reloadProtection();
}

/** Keeps the result current while the tab is visible. @type {() => void} */
export function followProtection() {
  setInterval(poll, TICK);
}

/** The last result. A failed load discards the data. @type {() => import('./hooks.js').Resource<Protection>} */
export function protection() {
  const { data, error } = result.value;
  return { data, error, isLoading: !data && !error, reload: reloadProtection };
}

/** Like `protection`, but reloads more often, for components that show the details. @type {typeof protection} */
export function useProtection() {
  useEffect(() => {
    polling.viewers += 1;
    poll();
    return () => {
      polling.viewers -= 1;
    };
  }, []);
  return protection();
}

/** @type {(volume: DataStatus) => boolean} */
export const isInProgress = ({ State }) => State === 'converting' || State === 'syncing';

/** Undefined for an application without data or a policy. @type {(name: string) => ApplicationStatus | undefined} */
export const protectionOf = (name) => result.value.data?.Applications.find((it) => it.Name === name);

/** The nodes that have a second copy of an application's data in sync. @type {(name: string) => string[]} */
export function copiesOf(name) {
  const mounts = protectionOf(name)?.Mounts?.filter(({ Class, Nodes }) => Class === 'data' && Nodes.length > 1) ?? [];
  return [...new Set(mounts.map(({ Nodes }) => Nodes[1]))];
}

/** Rounds up, so that a loss is not understated. @type {(time: string) => string} */
function ageOf(time) {
  const minutes = Math.max(1, Math.ceil((now() - Date.parse(time)) / 60_000));
  const hours = Math.ceil(minutes / 60);
  if (minutes < 120) return `${minutes} min`;
  return hours < 72 ? `${hours} h` : `${Math.ceil(hours / 24)} d`;
}

/** @type {(application: ApplicationStatus) => Loss} */
export function describeLoss({ Loss: kind, BackupTime: time, Message, Volumes }) {
  const text = sentence(withLocalTimes(Message));
  if (kind === 'everything') return { kind, text, tone: 'warning', label: 'Would lose everything' };
  if (kind === 'nothing') return { kind, text, tone: Volumes.length ? 'good' : 'neutral', label: 'Would lose nothing' };
  if (kind !== 'since_backup') return UNKNOWN;
  const changes = time ? `${ageOf(time)} of changes` : 'changes since its backup';
  return { kind, text, tone: 'neutral', label: `Would lose ${changes}` };
}

/** What the loss of its node would cost an application. @type {(name: string) => Loss} */
export function lossOf(name) {
  const { data, error, versions: loadedFor } = result.value;
  if (error) return { ...UNKNOWN, text: `Its copies and backups could not be checked. ${errorText(error)}` };
  const found = protectionOf(name);
  const isOutdated = loadedFor?.get(name) !== versions.value.get(name);
  if (!data || (isOutdated && found?.Loss !== 'everything')) return CHECKING;
  if (found) return describeLoss(found);
  return { kind: 'nothing', tone: 'neutral', label: 'Would lose nothing', text: 'It keeps no data on a node.' };
}

/** The stacks that hold a shared folder whose backups were turned off. @type {(name: string) => boolean} */
const isLeftOut = (name) => Boolean(servicesOf(name)[0]?.shared_folder)
  && Boolean(protectionOf(name)?.Volumes.every(({ State }) => State === 'excluded'));

/** The applications and shared folders whose data should be protected. @type {() => string[]} */
export const protectedNames = () => [...versions.value.keys()].filter((name) => !isLeftOut(name));

/** The names of those with this kind of loss. @type {(kind: string) => string[]} */
export const applicationsLosing = (kind) => protectedNames().filter((name) => lossOf(name).kind === kind);

/** Why the cluster must not be called free of problems, if there is a reason. @type {() => Status | undefined} */
export function protectionCaveat() {
  if (applicationsLosing('everything').length > 0) return { tone: 'warning', label: 'Data at risk' };
  return [UNKNOWN, CHECKING].find(({ kind }) => applicationsLosing(kind).length > 0);
}
