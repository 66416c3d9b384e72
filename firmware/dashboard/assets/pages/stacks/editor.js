// Creates or edits a stack: files, then the plan, then the deployment.

import { get, post, url } from '../../lib/api.js';
import { hasStack, servicesOf } from '../../lib/live.js';
import { href, useLeaveGuard } from '../../lib/router.js';
import { Button, confirm, html, Notice, PageHeader, Resource, TextField } from '../../ui.js';
import { useEffect, useRef, useResource, useState } from '../../ui.js';
import { differs, fromSources, toSources, undeliveredEdits } from './draft.js';
import { CommandLineSettings, OmittedPaths } from './file-controls.js';
import { FileEditor } from './file-editor.js';
import { RevisionDialog } from './history.js';
import { movedTags, PlanDialog } from './plan.js';
import { revisionOf, track } from './progress.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {{number: number | 'new', time?: string, size?: number}} Base The revision that the server must still have;
 *   0 for a stack without stored files. A stack that is created again repeats the numbers, but not the times.
 * @typedef {{base: Base, original: import('./draft.js').Draft, shown?: number, notice?: string}} Start
 * @typedef {import('./plan.js').Planned & {draft: import('./draft.js').Draft}} Reviewed
 */

const RESTORED_NOTICE = 'It was restored without them. A copy must not use the volumes or paths of its original.';
const STACKS = { label: 'Stacks', href: href('stacks') };
const EMPTY = fromSources({ Compose: '' });
/** @type {Base} */
const ABSENT = { number: 'new' };
const NAME_RULE = 'Use lowercase letters, digits, - and _.';

/** @returns {View} */
export function NewStack() {
  return html`<${Editor} start=${{ base: ABSENT, original: EMPTY }} />`;
}

/**
 * @param {{name: string, revision: number}} props `revision` is 0 for the current one.
 * @returns {View}
 */
export function EditStack({ name, revision }) {
  const loaded = useResource((signal) => load(name, revision, signal), []);
  // A reload after a lost connection must not replace the edits.
  const start = useRef(/** @type {Start | null} */ (null));
  start.current ??= loaded.data ?? null;
  if (start.current) return html`<${Editor} stack=${name} start=${start.current} />`;
  return html`<${PageHeader} title=${`Edit ${name}`} parents=${[STACKS]} /><${Resource} of=${loaded}>${() => null}<//>`;
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Base>}
 */
async function loadBase(name, signal) {
  const current = (await get(url`/bramble/stacks/${name}/history`, { signal })).at(-1);
  return { number: current?.Revision ?? 0, time: current?.CreatedAt, size: current?.Size };
}

/**
 * @param {string} name
 * @param {number} revision
 * @param {AbortSignal} signal
 * @returns {Promise<Start>}
 */
async function load(name, revision, signal) {
  const base = await loadBase(name, signal);
  if (!revision && !base.size) {
    const notice = base.number
      ? 'They exceeded 4 MiB.'
      : 'It was deployed by "docker stack deploy" or an earlier release.';
    return { base, original: EMPTY, notice };
  }
  const shown = revision || Number(base.number);
  const sources = await get(url`/bramble/stacks/${name}/export`, { query: { revision: shown }, signal });
  if (!sources.Compose) return { base, original: EMPTY, notice: RESTORED_NOTICE };
  return { base, original: fromSources(sources), shown };
}

/**
 * @param {{stack?: string, start: Start}} props
 * @returns {View}
 */
function Editor({ stack, start }) {
  const [name, setName] = useState(stack ?? '');
  const [base, setBase] = useState(start.base);
  const [draft, setDraft] = useState(start.original);
  const [failure, setFailure] = useState(null);
  const [planned, setPlanned] = useState(/** @type {Reviewed | null} */ (null));
  const [wasSubmitted, setWasSubmitted] = useState(false);
  useLeaveGuard(differs(draft, start.original));
  const nameError = stack || planned ? '' : checkName(name);
  /** @type {() => Promise<void>} */
  const review = async () => {
    setWasSubmitted(true);
    if (nameError) return;
    try {
      const [path, body] = [url`/bramble/stacks/${name}`, toSources(draft)];
      const query = { base: base.number, 'base-time': base.time, prune: true, 'resolve-image': 'changed' };
      const plan = await post(path, body, { query: { ...query, 'dry-run': true } });
      plan.Warnings.unshift(...undeliveredEdits(draft, start.original), ...movedTags(plan));
      setPlanned({ plan, draft, apply: () => track(name, 'Deployment', () => post(path, body, { query })) });
      setFailure(null);
    } catch (error) {
      setFailure(error.body?.location ?? { reason: error.message });
    }
  };
  const back = stack ? { label: stack, href: href('stacks', stack) } : STACKS;
  const subtitle = start.shown ? `Based on revision ${start.shown}` : 'Paste or upload a Compose file.';
  // Edits made while the plan was computed are not in it, and would be lost by deploying it.
  const isStale = planned && planned.draft !== draft;
  return html`
    <${PageHeader} title=${stack ? `Edit ${stack}` : 'New stack'} subtitle=${subtitle}
      parents=${stack ? [STACKS, back] : [STACKS]}>
      <${Button} href=${back.href}>Cancel<//>
      <${Button} changes kind="primary" onClick=${review}>Review changes<//>
    <//>
    ${start.notice && html`<${Notice} title="The cluster does not have this stack's files">
      ${start.notice} Add the complete Compose file: services that it lacks are removed.
    <//>`}
    ${isStale && html`<${Notice}>The files changed while they were checked. Review them again.<//>`}
    ${stack && (!planned || isStale) && html`<${Conflict} name=${stack} base=${base} failure=${failure}
      onAccept=${(current) => { setBase(current); setFailure(null); }} />`}
    ${!stack && html`<div class="stack-name">
      <${TextField} label="Stack name" value=${name} onInput=${(text) => setName(text.trim())} autocapitalize="none"
        placeholder="photos" error=${name || wasSubmitted ? nameError : ''} />
    </div>`}
    <${FileEditor} draft=${draft} original=${start.shown && start.original} failure=${failure} onChange=${setDraft}
      onName=${(suggestion) => setName((typed) => typed || suggestion)} />
    <${CommandLineSettings} draft=${draft} onChange=${setDraft} />
    <${OmittedPaths} draft=${draft} onChange=${setDraft} />
    ${planned && !isStale && html`<${PlanDialog} title=${`Deploy ${planned.plan.Name}`} submit="Deploy"
      plan=${planned.plan} onApply=${planned.apply} onClose=${() => setPlanned(null)} />`}`;
}

/**
 * @param {string} name
 * @returns {string} The reason why a new stack cannot have this name.
 */
function checkName(name) {
  if (!name) return 'Enter a name for the stack.';
  if (!/^[a-z0-9][a-z0-9_-]*$/.test(name)) return NAME_RULE;
  return hasStack(name) ? 'A stack with this name already exists.' : '';
}

/**
 * Appears when the stack changes during the edit. The server refuses the deployment until the user accepts that.
 * @param {{name: string, base: Base, failure: unknown, onAccept: (current: Base) => void}} props
 * @returns {View}
 */
function Conflict({ name, base, failure, onAccept }) {
  const [isViewing, setIsViewing] = useState(false);
  const ids = servicesOf(name).map((service) => service.id).join();
  const latest = useResource(async (signal) => (ids ? loadBase(name, signal) : ABSENT), [ids, revisionOf(name)]);
  // An older leader's live state has no revisions, so only a refusal reveals the conflict.
  useEffect(() => {
    if (failure) latest.reload();
  }, [failure]);
  const current = latest.data ?? base;
  const { number, time, size } = current;
  if (number === base.number && time === base.time) return null;
  if (number === 'new') {
    return html`<${Notice} tone="warning" title="This stack was removed while you were editing"
      actions=${html`<${Button} small onClick=${() => onAccept(current)}>Create it again<//>`} />`;
  }
  /** @type {() => Promise<void>} */
  const accept = async () => {
    const losses = [`The other deployment's changes, once you deploy. ${size ? 'They stay in the history.' : ''}`];
    if (await confirm({ title: 'Keep your version?', losses, action: 'Keep my version' })) onAccept(current);
  };
  const actions = html`
    ${Boolean(size) && html`<${Button} small onClick=${() => setIsViewing(true)}>View revision ${number}<//>`}
    <${Button} small onClick=${accept}>Keep my version<//>`;
  return html`
    <${Notice} tone="warning" title="This stack was deployed again while you were editing" actions=${actions}>
      Your files do not include those changes.
    <//>
    ${isViewing && html`<${RevisionDialog} name=${name} revision=${number} onClose=${() => setIsViewing(false)} />`}`;
}
