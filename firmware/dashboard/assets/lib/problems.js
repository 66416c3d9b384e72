// The cluster's problems, grouped by cause.

import { sentence } from './format.js';
import { cluster, problems, service } from './live.js';
import { href } from './router.js';
import { problemStatus } from './status.js';

/** @import {Severity} from './api-types.js' */
/** @import {Condition, Problem, Subject, Tone} from './types.js' */

/** @type {Record<Severity, Tone>} */
const TONES = { critical: 'bad', warning: 'warning', info: 'busy' };

/** Most urgent first. The connection banner reports a lost quorum. @type {() => Condition[]} */
export const conditions = () => cluster().conditions?.filter((it) => it.kind !== 'no_quorum')
  ?? problems().filter((it) => problemStatus(it).tone !== 'busy').map(fromOlderLeader);

/**
 * The problems of some subjects. A cause that lies elsewhere comes with only its consequences for them.
 * @type {(isWanted: (subject: Subject) => boolean) => Condition[]}
 */
export function conditionsOf(isWanted) {
  return conditions().flatMap((condition) => {
    if (isWanted(condition.subject)) return condition;
    const consequences = condition.consequences.filter(({ subject }) => isWanted(subject));
    const remedies = condition.remedies.filter(({ action, target }) =>
      action !== 'restore_volume' || consequences.some(({ subject }) => subject.name === target));
    return consequences.length > 0 ? { ...condition, consequences, remedies } : [];
  });
}

/** @type {(condition: Condition) => Tone} */
export const toneOf = ({ severity }) => TONES[severity] ?? 'warning';

/** @type {(subject: Subject) => string | undefined} */
export const pageOf = ({ kind, id, name }) => ({
  node: href('nodes', id),
  stack: href('stacks', name),
  service: href('services', name),
  volume: href('storage', id),
})[kind];

/** @type {(problem: Problem) => Condition} */
function fromOlderLeader(problem) {
  const { kind, object, id, name, label, text } = problem;
  const subject = { kind: object, id, name, stack: service(id)?.stack ?? null };
  return {
    key: `${kind}/${id}`,
    kind,
    subject,
    severity: problemStatus(problem).tone === 'bad' ? 'critical' : 'warning',
    title: `${name}: ${label}`,
    cause: sentence(`it ${text}`),
    link: pageOf(subject) ?? href(),
    remedies: [],
    consequences: [],
    since: 0,
    detail: '',
    task: null,
    is_planned: false,
  };
}
