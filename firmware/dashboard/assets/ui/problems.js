// One card per problem: its title, cause, remedies and consequences.

import { useModule } from '../lib/hooks.js';
import { tasksOf } from '../lib/live.js';
import { pageOf, toneOf } from '../lib/problems.js';
import { currentHash, href } from '../lib/router.js';
import { useState } from '../vendor/hooks.mjs';
import { Button } from './buttons.js';
import { Ago } from './feedback.js';
import { html, Icon, TONE_ICONS, withCode } from './html.js';

/** @import {Condition, Remedy, View} from '../lib/types.js' */

const PROBLEM_LIMIT = 3;
const CONSEQUENCE_LIMIT = 5;

/**
 * @typedef {Remedy['action'] | 'label_disposable' | 'restore_volumes'} Action The dashboard derives the last two.
 * @typedef {Omit<Remedy, 'action' | 'command'> & {action: Action}} ShownRemedy
 */

/**
 * The remedies that open a page.
 * @type {Partial<Record<Action, (target: string, node?: string | null) => string>>}
 */
const PAGES = {
  view_logs: (name) => href('services', name, 'logs'),
  view_node_logs: (id) => href('nodes', id, 'logs'),
  edit_files: (name, node) => href('files', node ? `${node}:${name}` : name),
  edit_stack: (name) => href('stacks', name, 'edit'),
  restore_volume: (name) => `${href('storage', name)}?restore=1`,
  restore_volumes: () => href('storage'),
  remove_node: (id) => href('nodes', id, 'replace'),
  retire_node: (id) => href('nodes', id, 'replace'),
  prune_images: () => href('images'),
};
/** The remedies in pages/problems/remedies.js, which loads on demand. @type {Action[]} */
const COMMANDS = [
  'restart_service', 'rollback_service', 'rollback_stack', 'back_up_volume', 'activate_node', 'use_copies',
  'dismiss_copies', 'label_disposable', 'renumber', 'run_command',
];

/** The remedy for data outside mounts has its paths only in its command. @type {(remedy: Remedy) => ShownRemedy} */
function withAction(remedy) {
  const word = remedy.command?.match(/^bramble service update \S+ bramble\.disposable=(.+) \S+$/s)?.[1];
  if (!word) return remedy;
  const target = word.startsWith("'") ? word.slice(1, -1).replaceAll("'\\''", "'") : word;
  return { ...remedy, action: 'label_disposable', target };
}

/**
 * Several restores share one button, and one button always opens a page.
 * @type {(all: ShownRemedy[]) => ShownRemedy[]}
 */
function arrange(all) {
  const others = all.filter(({ action }) => action !== 'restore_volume');
  const restores = new Map(all.filter((it) => !others.includes(it)).map((it) => [it.target, it]));
  if (restores.size > 1) return [...others, { action: 'restore_volumes', target: '', label: 'Find backups' }];
  if (restores.size === 1) return all.filter((it) => others.includes(it) || restores.get(it.target) === it);
  const hasPage = all.some(({ action }) => !COMMANDS.includes(action));
  return hasPage ? all : [...all, { action: 'inspect', target: '', label: 'Show details' }];
}

/** @type {(props: {problem: Condition, except?: string}) => View} */
function Remedies({ problem: { remedies, link, subject, task }, except }) {
  // Replicas on other nodes have volumes of the same name.
  const node = tasksOf(subject.id).find(({ id }) => id === task)?.board;
  /** @type {(remedy: ShownRemedy) => View} */
  const button = ({ action, target, label }) => {
    if (COMMANDS.includes(action)) {
      const run = async () => (await import('../pages/problems/remedies.js')).default[action](target, subject);
      return html`<${Button} key=${action + target} changes small onClick=${run}>${label}<//>`;
    }
    const page = PAGES[action]?.(target, node) ?? link;
    const changes = ['edit_files', 'edit_stack', 'restore_volume'].includes(action);
    return ![page, `${page}/overview`].includes(currentHash() || href())
      && html`<${Button} key=${action + target} changes=${changes} small href=${page}>${label}<//>`;
  };
  const arranged = arrange(remedies.map(withAction));
  return html`<div class="row">${arranged.filter((it) => it.action !== except).map(button)}</div>`;
}

/** @type {(props: {consequences: Condition['consequences']}) => View} */
function Consequences({ consequences }) {
  // Several nodes can report the same consequence.
  const distinct = new Map(consequences.map((effect) => [`${pageOf(effect.subject)} ${effect.text}`, effect]));
  const items = [...distinct.values()].map(({ key, subject, text }) => html`
    <li key=${key + text}><a href=${pageOf(subject)}>${withCode(text)}</a></li>`);
  const rest = items.length > CONSEQUENCE_LIMIT + 1 ? items.splice(CONSEQUENCE_LIMIT) : [];
  return items.length > 0 && html`<div class="consequences small">
    <p class="strong">As a result</p>
    <ul>${items}</ul>
    ${rest.length > 0 && html`<details><summary>${rest.length} more</summary><ul>${rest}</ul></details>`}
  </div>`;
}

/** @type {(props: {task: string}) => View} */
function LazyOutput({ task }) {
  const { data } = useModule(() => import('../pages/problems/output.js'));
  return data && html`<${data.LastOutput} task=${task} />`;
}

/**
 * `detailed` adds the output of the failed task. `except` is an action that the page already offers.
 * @type {(props: {problems: Condition[], detailed?: boolean, except?: string}) => View}
 */
export function Problems({ problems, detailed, except }) {
  const [isExpanded, setExpanded] = useState(false);
  const shown = isExpanded ? problems : problems.slice(0, PROBLEM_LIMIT);
  return problems.length > 0 && html`<section class="problems" aria-label="Problems">
    ${shown.map((problem) => {
      const { key, title, since, cause, detail, task, consequences } = problem;
      const tone = toneOf(problem);
      return html`<article key=${key} class="notice problem ${tone}">
        <${Icon} name=${TONE_ICONS[tone]} />
        <div class="problem-title">
          <h2>${detailed ? title : html`<a class="name" href=${href('problems', key)}>${title}</a>`}</h2>
          ${Boolean(since) && html`<span class="muted small">Began <${Ago} time=${since} /></span>`}
        </div>
        <p>${withCode(cause)}</p>
        ${detail && html`<p class="small muted">${withCode(detail)}</p>`}
        ${detailed && task && html`<${LazyOutput} task=${task} />`}
        <${Remedies} problem=${problem} except=${except} />
        <${Consequences} consequences=${consequences} />
      </article>`;
    })}
    ${problems.length > PROBLEM_LIMIT && html`<${Button} kind="ghost" small onClick=${() => setExpanded(!isExpanded)}>
      ${isExpanded ? 'Show fewer' : `Show all ${problems.length} problems`}
    <//>`}
  </section>`;
}
