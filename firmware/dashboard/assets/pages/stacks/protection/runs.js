// Starts a change of a stack's protection, follows it and checks the result. It continues on other pages.

import { del, post, url } from '../../../lib/api.js';
import { duration, errorText } from '../../../lib/format.js';
import { node, servicesOf, tasks } from '../../../lib/live.js';
import { describeLoss, isInProgress, protection, protectionOf, reloadProtection } from '../../../lib/protection.js';
import { signal } from '../../../ui.js';
import { runStreamed, showWarnings } from '../../storage/progress.js';

/** @import {ApplicationStatus} from '../../../lib/protection.js' */
/** @import {Tone} from '../../../lib/types.js' */
/**
 * @typedef {object} Run It is in progress while its tone is `busy`.
 * @property {Tone} tone
 * @property {string} title
 * @property {string} text
 * @property {(status?: ApplicationStatus) => boolean} [holds] Whether the outcome still describes the application.
 */

/** The pause between checks grows, because a large volume takes hours. */
const PAUSE = { min: 3000, max: 30_000, factor: 1.25 };
/** How long a stack may stay degraded or stopped, or the leader unreachable. */
const STALL_TIMEOUT = 120_000;
const SETTLED_STATES = ['plain', 'excluded', 'redundant'];

const runs = signal(/** @type {Map<string, Run | undefined>} */ (new Map()));

/** @type {(name: string) => Run | undefined} */
export const runOf = (name) => runs.value.get(name);

/** The run, unless its outcome has stopped being true or cannot be checked. @type {(name: string) => Run | undefined} */
export function currentRunOf(name) {
  const run = runOf(name);
  if (!run?.holds) return run;
  return protection().data && run.holds(protectionOf(name)) ? run : undefined;
}

/** @type {(name: string, run?: Run) => void} */
export function setRun(name, run) {
  runs.value = new Map(runs.value).set(name, run);
}

/**
 * @type {(name: string, titles: {busy: string, bad: string}, text: string,
 *   work: (report: (text: string) => void) => Promise<Run>) => void}
 */
function follow(name, titles, text, work) {
  /** @type {Run} */
  let shown = { tone: 'busy', title: titles.busy, text };
  setRun(name, shown);
  /** A later action takes the place of this one. @type {(run: Run) => void} */
  const show = (run) => {
    if (runOf(name) === shown) setRun(name, run);
    shown = run;
  };
  work((text) => show({ ...shown, text }))
    .then(show, (error) => show({ tone: 'bad', title: titles.bad, text: errorText(error) }));
}

/**
 * @type {(name: string, isWanted: (status?: ApplicationStatus) => boolean) => Promise<ApplicationStatus | undefined>}
 */
async function waitUntil(name, isWanted) {
  let progressed = Date.now();
  for (let pause = PAUSE.min; ; pause = Math.min(PAUSE.max, pause * PAUSE.factor)) {
    await reloadProtection();
    const [{ error }, found] = [protection(), protectionOf(name)];
    if (servicesOf(name).length === 0) throw new Error('the stack was removed');
    if (!error && isWanted(found)) return found;
    if (found?.Volumes.some(isInProgress)) progressed = Date.now();
    if (Date.now() - progressed > STALL_TIMEOUT) {
      const cause = error?.message || found?.Volumes.find((it) => it.Reason)?.Reason || 'check its services below';
      throw new Error(`there was no progress for ${duration(STALL_TIMEOUT)}, and the cluster keeps trying: ${cause}`);
    }
    await new Promise((resolve) => setTimeout(resolve, pause));
  }
}

/** Resolves once the policy is stored. @type {(name: string, request: object) => Promise<void>} */
export async function protect(name, request) {
  /** @type {import('./dialog.js').Plan} */
  const plan = await post(url`/bramble/stacks/${name}/protection`, request);
  const restarts = plan.DowntimeSeconds > 0;
  const first = restarts ? 'Making the second copies. The first backup follows if this tab stays open.' : 'Starting…';
  follow(name, { busy: `Protecting ${name}`, bad: `Protection of ${name} is incomplete` }, first, async (report) => {
    const settled = await waitUntil(name, (it) => !it?.IsProtected
      || (it.Volumes.every(({ State }) => SETTLED_STATES.includes(State)) && (it.IsRunning || !restarts)));
    if (settled?.IsProtected && settled.Volumes.some(({ State }) => State !== 'excluded')) {
      const backingUp = (/** @type {string} */ step) => report(`Making the first backup. ${step}`);
      backingUp('');
      const warnings = await runStreamed(url`/bramble/stacks/${name}/backups`, {}, backingUp).catch((error) => {
        throw new Error(`the policy is stored, but the first backup failed: ${error.message}`);
      });
      showWarnings(warnings);
    }
    const found = await waitUntil(name, () => true);
    if (!found?.IsProtected) throw new Error('its policy was removed');
    const failed = found.Volumes.find(({ Name, State }) =>
      State === 'plain' && plan.Items.some((it) => it.Name === Name && it.Size > 0));
    if (failed) throw new Error(`failed to replicate ${failed.Name}: ${failed.Reason}`);
    /** @type {Run['holds']} */
    const holds = (status) => Boolean(status?.IsProtected) && status?.Loss === found.Loss
      && status.FailsOver === found.FailsOver;
    if (!['nothing', 'since_backup'].includes(found.Loss)) {
      return { tone: 'warning', title: `Some data of ${name} is still at risk`, text: describeLoss(found).text, holds };
    }
    const text = found.FailsOver ? 'It fails over with its data.' : '';
    return { tone: 'good', title: `${name} is ${found.Loss === 'nothing' ? 'protected' : 'backed up'}`, text, holds };
  });
}

/** Resolves once the policy is removed. @type {(name: string) => Promise<void>} */
export async function unprotect(name) {
  await del(url`/bramble/stacks/${name}/protection`);
  const titles = { busy: `Removing the protection of ${name}`, bad: `The volumes of ${name} are not converted back` };
  follow(name, titles, 'Waiting for its volumes.', async () => {
    await waitUntil(name, (it) => !it?.Volumes.some(({ State }) => State === 'converting'));
    /** @type {Run['holds']} */
    const holds = (status) => !status?.IsProtected;
    return { tone: 'neutral', title: `${name} is no longer protected`, text: 'Its backups were kept.', holds };
  });
}

/** The nodes on which a task of the stack runs. @type {(name: string) => (string | undefined)[]} */
function runningOn(name) {
  const ids = servicesOf(name).map(({ id }) => id);
  return tasks().filter((it) => it.state === 'running' && ids.includes(it.service)).map((it) => node(it.board)?.name);
}

/** The nodes that hold its data. @type {(status?: ApplicationStatus) => string} */
const hostsOf = (status) => [...new Set(status?.Volumes.map(({ Node }) => Node))].join(' and ');

/** Resolves once the handover has started. @type {(name: string) => Promise<void>} */
export async function testFailover(name) {
  await reloadProtection();
  const before = protectionOf(name)?.Volumes;
  if (!before) throw protection().error ?? new Error('the stack has no volumes');
  await post(url`/bramble/stacks/${name}/failover`);
  const started = Date.now();
  /** @type {(volume: import('../../../lib/protection.js').DataStatus) => boolean} */
  const hasMoved = ({ Name, Node, State }) =>
    State !== 'converting' && !before.some((old) => old.Name === Name && old.Node === Node);
  const titles = { busy: `Testing the failover of ${name}`, bad: `The failover test of ${name} did not pass` };
  follow(name, titles, 'Waiting until it runs on its other node.', async () => {
    // The API also calls a stopped stack running.
    const found = await waitUntil(name, (it) => it?.IsRunning === true && it.Volumes.every(hasMoved)
      && it.Volumes.some(({ Node }) => runningOn(name).includes(Node)));
    const hosts = hostsOf(found);
    const elapsed = duration(Date.now() - started);
    const text = `It runs on ${hosts} with its data, confirmed after ${elapsed}. It stays there.`;
    /** @type {Run['holds']} */
    const holds = (status) => hostsOf(status) === hosts;
    return { tone: 'good', title: `The failover test of ${name} passed`, text, holds };
  });
}
