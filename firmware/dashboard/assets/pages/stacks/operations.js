// Updates, restores and rollbacks. The cluster stores their progress and outcome, so both survive a reload.

import { isReadOnly } from '../../lib/access.js';
import { get, post, url } from '../../lib/api.js';
import { capitalize, errorText, sentence } from '../../lib/format.js';
import { hasStack, now } from '../../lib/live.js';
import { Ago, Button, confirm, html, Notice, signal, useEffect, useResource } from '../../ui.js';
import { entryNamedIn, withoutCommand } from '../trash/undo.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('../../lib/api-types.js').OperationStatus} Operation
 * @typedef {import('../trash/model.js').Listing | undefined} Trash
 */

const POLL_INTERVAL = 2000;
const TRASH_INTERVAL = 15_000;
const SUCCESS_LIFETIME = 24 * 3600 * 1000;
const DISMISSED_KEY = 'bramble-dismissed-operations';
const DISMISSED_MAX = 100;
const STATES = {
  running: { tone: 'busy', label: 'in progress' },
  succeeded: { tone: 'good', label: 'finished' },
  failed: { tone: 'bad', label: 'failed' },
};

const dismissed = signal(localStorage.getItem(DISMISSED_KEY)?.split(' ') ?? []);
const starts = signal(0);

/** Replaces an earlier outcome at once. @type {() => void} */
export function operationStarted() {
  starts.value += 1;
}

/** @type {(id: string) => void} */
function dismiss(id) {
  dismissed.value = [...dismissed.value, id].slice(-DISMISSED_MAX);
  localStorage.setItem(DISMISSED_KEY, dismissed.value.join(' '));
}

/** @type {(operation: Operation) => string} */
const subjectOf = ({ Stacks, Volumes }) => (Stacks.length > 0 ? Stacks : Volumes).join(', ') || 'the cluster';

/** @type {(operation: Operation) => boolean} */
const isReinstalled = ({ Kind, State, Stacks }) => Kind === 'uninstall' && State === 'succeeded' && Stacks.some(hasStack);

/**
 * The latest operation of each subject, unless it was dismissed; undefined while loading.
 * @type {(isWanted: (operation: Operation) => boolean, onEnd?: () => unknown) => Operation[] | undefined}
 */
export function useOperations(isWanted, onEnd) {
  const { data, error } = useResource((signal) => get('/bramble/operations', { signal }), [starts.value], {
    interval: POLL_INTERVAL,
  });
  /** @type {Operation[] | undefined} */
  const all = data?.filter(isWanted) ?? (error && []);
  const ended = all?.filter(({ State }) => State !== 'running').map(({ ID }) => ID).join();
  useEffect(() => {
    if (ended) onEnd?.();
  }, [ended]);
  return all?.filter((operation) => {
    const isLatest = all.find((other) => subjectOf(other) === subjectOf(operation)) === operation;
    const isExpired = operation.State === 'succeeded' && now() - Date.parse(operation.CreatedAt) > SUCCESS_LIFETIME;
    return isLatest && !isExpired && !isReinstalled(operation) && !dismissed.value.includes(operation.ID);
  });
}

/** @type {(operation: Operation) => View} */
function updateActions({ ID, Phase }) {
  /** @type {(route: string) => Promise<void>} */
  const send = (route) => post(url`/bramble/operations/${ID}/${route}`).then(operationStarted);
  /** @type {(action: string, route: string, message: string) => View} */
  const button = (action, route, message) => html`<${Button} changes small
    onClick=${() => confirm({ title: `${action} the update?`, message, action, run: () => send(route) })}>${action}<//>`;
  if (['staging', 'stopping', 'loading'].includes(Phase)) {
    return html`<${Button} changes small onClick=${() => send('cancel')}>Cancel update<//>`;
  }
  return Phase === 'trying' && [
    button('Accept', 'accept', 'The new version stays and serves clients, whatever its checks show.'),
    button('Roll back', 'cancel', 'The stack returns to its previous images, and to the data of the checkpoint.'),
  ];
}

/** The trash, while a finished operation offers one of its entries. @type {(operations: Operation[]) => Trash} */
function useOfferedTrash(operations) {
  const isNeeded = !isReadOnly()
    && operations.some(({ Progress, State }) => State !== 'running' && Progress.some(entryNamedIn));
  // A listing from before an operation ended lacks its entry.
  const states = operations.map(({ ID, State }) => ID + State).join();
  const load = async (/** @type {AbortSignal} */ signal) => (isNeeded ? get('/bramble/trash', { signal }) : undefined);
  return useResource(load, [isNeeded, states, starts.value], { interval: TRASH_INTERVAL }).data;
}

/**
 * An operation's messages, except those that offer an entry which has since left the trash.
 * @type {(operation: Operation, trash: Trash) => string[]}
 */
function validProgress({ Progress, State }, trash) {
  // The entry may be on a node that has not answered.
  if (State === 'running' || !trash || trash.Warnings.length > 0) return Progress;
  return Progress.filter((line) => !entryNamedIn(line) || trash.Entries.some(({ ID }) => ID === entryNamedIn(line)));
}

/** @type {(props: {operation: Operation, trash: Trash}) => View} */
function OperationNotice({ operation, trash }) {
  const { ID, Kind, State, Phase, CreatedAt, Activity, Question, Error: error } = operation;
  const progress = validProgress(operation, trash);
  const { tone, label } = Question ? { tone: 'warning', label: 'needs a decision' } : STATES[State];
  // A rollback operation also watches deployments that turn out not to need one.
  const noun = Kind === 'rollback' ? 'Deployment' : capitalize(Kind);
  const cancel = Kind === 'restore' && !error && Phase !== 'finishing'
    && html`<${Button} changes small onClick=${() => post(url`/bramble/operations/${ID}/cancel`)}>Cancel restore<//>`;
  const running = Kind === 'update' ? updateActions(operation) : cancel;
  const action = State === 'running' ? running : html`<${Button} small onClick=${() => dismiss(ID)}>Dismiss<//>`;
  const lines = [...progress, ...Activity]
    .map((line) => sentence(withoutCommand(line).replace(/^warning:/, 'Warning:')));
  return html`<${Notice} tone=${tone} title="${noun} of ${subjectOf(operation)} ${label}" actions=${action}>
    ${(Question || error) && html`<p>${errorText(Question || error)}</p>`}
    <p>Started <${Ago} time=${CreatedAt} />.${State === 'running' && ' It continues if you close this page.'}</p>
    ${lines.length > 0 && html`<ul>${lines.map((line) => html`<li>${line}</li>`)}</ul>`}
    ${progress.some(entryNamedIn) && html`<p><a href="#/trash">Open the trash</a></p>`}
  <//>`;
}

/** @type {(props: {operations?: Operation[]}) => View} */
export function Operations({ operations = [] }) {
  const trash = useOfferedTrash(operations);
  return operations.map((operation) =>
    html`<${OperationNotice} key=${operation.ID} operation=${operation} trash=${trash} />`);
}
