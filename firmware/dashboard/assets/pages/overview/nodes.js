// The picture of the nodes with their applications and live copies. Selecting a node rehearses its loss.

import { get } from '../../lib/api.js';
import { capitalize, groupBy } from '../../lib/format.js';
import { isCurrent, node, nodes, readings, tasks } from '../../lib/live.js';
import { copiesOf, lossOf, protectionOf } from '../../lib/protection.js';
import { href } from '../../lib/router.js';
import { nodeStatus } from '../../lib/status.js';
import { AppIcon } from '../../ui/app-icon.js';
import { Ago, Badge, Button, classes, html, Icon, NodeMeters, Notice, Resource } from '../../ui.js';
import { useRef, useResource, useState } from '../../ui.js';
import { Effects } from '../nodes/effects.js';
import { useMotion } from './motion.js';
import { place, worse } from './placement.js';

/** @import {Node, Tone, View} from '../../lib/types.js' */
/** @import {Application} from './applications.js' */
/** @import {Fate, Placed, Rehearsal} from './placement.js' */

/** The temperature at which a Raspberry Pi starts to throttle. */
const HOT_CELSIUS = 80;

/** @type {Record<Fate, {tone: Tone, icon: string, label: string} | undefined>} */
const MARKS = {
  stays: undefined,
  moves: { tone: 'good', icon: 'arrow-right-left', label: 'moves here' },
  starts_empty: { tone: 'warning', icon: 'triangle-alert', label: 'starts here without its data' },
  stops: { tone: 'bad', icon: 'x', label: 'stops' },
};

const listFormat = new Intl.ListFormat('en');

/** @type {(props: Placed) => View} */
function Resident({ application: { link, title, app }, nodeId, fate }) {
  const mark = MARKS[fate];
  return html`<div role="listitem" class=${classes('resident', fate)} data-application=${link} data-node=${nodeId}>
    <${AppIcon} name=${title} entry=${app} />
    <span class="truncate" title=${title}>${title}</span>
    ${mark && html`<span class="mark ${mark.tone}"><${Icon} name=${mark.icon} /></span>
      <span class="sr-only"> ${mark.label}</span>`}
  </div>`;
}

/**
 * @type {(props: {
 *   node: Node, placed: Placed[], copies: Application[], isLost: boolean, onSelect?: () => void,
 * }) => View}
 */
function NodeCard({ node, placed, copies, isLost, onSelect }) {
  const temperature = readings(node.id)?.temperature_celsius;
  const isUp = node.state === 'ready';
  // Without a quorum, a node that has failed since is still recorded as ready.
  const status = isUp && !isCurrent() ? { tone: 'neutral', label: 'Unknown' } : nodeStatus(node);
  const idle = node.role === 'witness' ? 'It only votes, and runs no applications.' : 'No application runs here.';
  return html`<li class=${classes('card', (isLost || !isUp) && 'lost')}>
    <div class="row between">
      <span class="row"><${Icon} name=${isUp && !isLost ? 'server' : 'unplug'} />
        <a class="name" href=${href('nodes', node.id)}>${node.name}</a>
        <span class="muted small">${isUp ? capitalize(node.role) : html`Lost <${Ago} time=${node.since} />`}
          ${isUp && temperature != null && html`${' · '}
            <span class=${temperature >= HOT_CELSIUS ? 'text-warning' : ''}>${Math.round(temperature)} °C</span>`}
        </span>
      </span>
      <${Badge} ...${isLost ? { tone: 'busy', label: 'Rehearsal' } : status} />
    </div>
    ${placed.length > 0
      ? html`<div class="residents" role="list" aria-label="Applications on ${node.name}">
        ${placed.map((entry) => html`<${Resident} key=${entry.application.link} ...${entry} />`)}
      </div>`
      : html`<p class="residents-none muted small">${idle}</p>`}
    ${copies.length > 0 && html`<div class="copies muted small">
      <span>Live copies</span>
      ${copies.map(({ link, title, app }) => html`
        <span key=${link} class="copy"><${AppIcon} name=${title} entry=${app} />${title}</span>`)}
    </div>`}
    ${isUp && html`<${NodeMeters} id=${node.id} />`}
    ${onSelect && html`<${Button} small icon=${isLost ? 'undo-2' : 'unplug'} onClick=${onSelect}>
      ${isLost ? 'End the rehearsal' : `What if ${node.name} fails?`}
    <//>`}
  </li>`;
}

/** @type {(props: {lost: Node, rehearsal: Rehearsal, placed: Placed[], applications: Application[]}) => View} */
function Outcome({ lost, rehearsal, placed, applications }) {
  // The applications on a node that is really down have stopped already.
  const affected = placed.filter(({ nodeId }) => node(nodeId)?.state !== 'down');
  const fates = Array.from(groupBy(affected, ({ application }) => application), ([application, entries]) =>
    ({ application, fate: entries.map(({ fate }) => fate).reduce(worse) }));
  /** @type {(wanted: Fate) => Application[]} */
  const having = (wanted) => fates.filter(({ fate }) => fate === wanted).map(({ application }) => application);
  /** @type {(subjects: Application[], text: string) => string | false} */
  const say = (subjects, text) =>
    subjects.length > 0 && `${listFormat.format(subjects.map(({ title }) => title))} would ${text}.`;
  const stopping = having('stops');
  // A stopped application has no task in the picture, but still has data.
  const idle = applications.filter((application) => !placed.some((entry) => entry.application === application)
    && protectionOf(application.name)?.Mounts.some(({ Nodes }) => Nodes.includes(lost.name)));
  const exposed = [...stopping, ...idle].filter(({ name }) => lossOf(name).kind === 'everything');
  const unsaved = applications
    .filter(({ name }) => protectionOf(name)?.LastBackup?.Location.startsWith(`${lost.name}/`));
  const unknown = stopping.filter(({ name }) => ['unknown', 'checking'].includes(lossOf(name).kind));
  const sentences = [
    say(having('moves'), 'continue on another node'),
    say(having('starts_empty'), 'start on another node without the data'),
    say(stopping, `stop, at least in part, until ${lost.name} is back`),
    say(exposed, 'risk losing data that has no backup'),
    say(unsaved, `be without the backups that ${lost.name} keeps`),
    say(unknown, 'perhaps lose data: the backups have not been checked yet'),
    rehearsal.images.length > 0 && 'Some images would have to be downloaded first.',
    !rehearsal.has_quorum && 'Too few nodes would be left to move or change anything.',
  ].filter(Boolean);
  const isFine = rehearsal.has_quorum && [...stopping, ...exposed, ...having('starts_empty')].length === 0;
  return html`<${Notice} tone=${isFine ? 'good' : 'warning'} title="If ${lost.name} failed">
    ${fates.every(({ fate }) => fate === 'stays') && isFine && html`<p>All applications would keep running.</p>`}
    ${sentences.map((text) => html`<p>${text}</p>`)}
    <p class="muted small">This is a rehearsal, and changes nothing.</p>
    <details><summary>Details</summary><${Effects} plan=${rehearsal} /></details>
  <//>`;
}

/** @type {(props: {applications: Application[]}) => View} */
export function NodePicture({ applications }) {
  const [selected, select] = useState('');
  const lost = nodes().find(({ id, state }) => id === selected && state === 'ready' && isCurrent());
  // A rehearsal holds only for the tasks and nodes that it began with.
  const basis = lost && JSON.stringify([nodes().map(({ state }) => state), tasks().map(({ id, board }) => id + board)]);
  const rehearsal = useResource(
    async (signal) => lost && get('/bramble/rehearsal', { signal, query: { lose: lost.id } }),
    [lost?.id, basis],
  );
  const placed = place(applications, lost, rehearsal.data);
  const isSpread = new Set(placed.map(({ application }) => application)).size < placed.length;
  const list = useRef(/** @type {HTMLElement | null} */ (null));
  useMotion(list);
  /** @type {(shown: Node) => View} */
  const card = (shown) => {
    const here = placed.filter(({ nodeId }) => nodeId === shown.id);
    const isUp = shown.state === 'ready';
    const arrived = here.filter(({ fate }) => fate === 'moves').map(({ application }) => application);
    const copies = applications.filter((application) =>
      isUp && shown !== lost && copiesOf(application.name).includes(shown.name) && !arrived.includes(application));
    const isSelectable = isUp && isCurrent() && applications.length > 0;
    const onSelect = isSelectable ? () => select(shown === lost ? '' : shown.id) : undefined;
    return html`<${NodeCard} key=${shown.id} node=${shown} placed=${here} isLost=${shown === lost}
      ...${{ copies, onSelect }} />`;
  };
  return html`<section class="column" aria-labelledby="node-picture">
    <div>
      <h2 id="node-picture">Nodes</h2>
      <p class="muted small">${nodes().filter(({ state }) => state === 'ready').length} of ${nodes().length}${' '}
        ${isCurrent() ? 'online' : 'were online when the cluster last responded'}.
        ${isSpread && ' An application with several parts appears on each node that runs one.'}</p>
    </div>
    <ul class="overview-nodes" ref=${list}>${nodes().map(card)}</ul>
    <div role="status" class="outcome">${lost && html`<${Resource} of=${rehearsal}>
      ${(data) => html`<${Outcome} rehearsal=${data} ...${{ lost, placed, applications }} />`}
    <//>`}</div>
  </section>`;
}
