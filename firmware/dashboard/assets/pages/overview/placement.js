// Where each application runs, now or after the rehearsed loss of a node.

import { node, taskName, tasks } from '../../lib/live.js';

/** @import {Node, Task} from '../../lib/types.js' */
/** @import {Application} from './applications.js' */
/**
 * The part of `GET /bramble/rehearsal` that the picture uses.
 * @typedef {object} Rehearsal
 * @property {{task: string, to: string, without?: string}[]} moves
 * @property {{task: string}[]} waits
 * @property {string[]} images
 * @property {boolean} has_quorum
 */
/** @typedef {'stays' | 'moves' | 'starts_empty' | 'stops'} Fate */
/** @typedef {{application: Application, nodeId: string, fate: Fate}} Placed */

/** Best first. An application has the worst fate among its tasks. @type {Fate[]} */
const FATES = ['stays', 'moves', 'starts_empty', 'stops'];

/** @type {(one: Fate, other: Fate) => Fate} */
export const worse = (one, other) => (FATES.indexOf(one) > FATES.indexOf(other) ? one : other);

/**
 * Undefined for a task of a global service, which ends with its node.
 * @type {(task: Task, lost?: Node, rehearsal?: Rehearsal) => {nodeId: string, fate: Fate} | undefined}
 */
function predict(task, lost, rehearsal) {
  const nodeId = task.board ?? '';
  if (node(nodeId)?.state === 'down') return { nodeId, fate: 'stops' };
  if (!lost || !rehearsal) return { nodeId, fate: 'stays' };
  const move = rehearsal.moves.find((move) => move.task === taskName(task));
  const destination = node(move?.to);
  if (move && destination) return { nodeId: destination.id, fate: move.without ? 'starts_empty' : 'moves' };
  if (nodeId === lost.id && node(task.slot)) return undefined;
  // A task that the rehearsal does not mention is not assumed to survive.
  const stops = nodeId === lost.id || rehearsal.waits.some((wait) => wait.task === taskName(task));
  return { nodeId, fate: stops ? 'stops' : 'stays' };
}

/**
 * One entry for each application and node.
 * @type {(all: Application[], lost?: Node, rehearsal?: Rehearsal) => Placed[]}
 */
export function place(all, lost, rehearsal) {
  const active = tasks().filter((task) => task.board && task.state !== 'complete');
  return all.flatMap((application) => {
    /** @type {Map<string, Fate>} */
    const fates = new Map();
    const own = active.filter((task) => application.services.some(({ id }) => id === task.service));
    for (const task of own) {
      const outcome = predict(task, lost, rehearsal);
      if (outcome) fates.set(outcome.nodeId, worse(outcome.fate, fates.get(outcome.nodeId) ?? 'stays'));
    }
    // A global service that runs on no other node stops.
    if (lost && own.length > 0 && fates.size === 0) fates.set(lost.id, 'stops');
    return Array.from(fates, ([nodeId, fate]) => ({ application, nodeId, fate }));
  });
}
