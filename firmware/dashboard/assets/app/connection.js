// Tells the user when the state on screen cannot be trusted.

import { count, sentence, urlHost } from '../lib/format.js';
import { cluster, connection, hasSnapshot, nodes, problems, refusal } from '../lib/live.js';
import { conditions, toneOf } from '../lib/problems.js';
import { protectionCaveat } from '../lib/protection.js';
import { currentHash } from '../lib/router.js';
import { DASHBOARD_PORT } from '../lib/session.js';
import { Button, html, Notice } from '../ui.js';

/** @import {Status, View} from '../lib/types.js' */

/** @type {() => Status} */
export function clusterStatus() {
  if (connection.value === 'lost') return { tone: 'bad', label: 'Offline' };
  if (connection.value === 'connecting') return { tone: 'neutral', label: 'Connecting…' };
  if (!cluster().has_quorum) return { tone: 'bad', label: 'No quorum' };
  const open = conditions();
  if (open.length > 0) return { tone: toneOf(open[0]), label: count(open.length, 'problem') };
  if (problems().length > 0) return { tone: 'busy', label: 'Starting services' };
  return protectionCaveat() ?? { tone: 'good', label: 'No problems' };
}

/** Links to the current page on the other nodes. @type {() => View[]} */
function otherNodes() {
  return nodes()
    .filter((it) => it.role !== 'witness' && it.state === 'ready')
    .map(({ name, addresses }) => ({ name, hosts: addresses.map(urlHost) }))
    .filter(({ hosts }) => hosts.length > 0 && !hosts.includes(location.hostname))
    .map(({ name, hosts: [host] }) => html`
      <${Button} key=${host} small href="https://${host}:${DASHBOARD_PORT}/${currentHash()}">${name} · ${host}<//>`);
}

/** The sentences of the problem that name the nodes which this one can and cannot reach. @type {() => string} */
function reach() {
  const cause = cluster().conditions?.find(({ kind }) => kind === 'no_quorum')?.cause ?? '';
  return cause.split(/(?<=\.) /).filter((text) => / reach /.test(text)).join(' ');
}

/** @type {() => View} */
export function ConnectionBanner() {
  const isLost = connection.value === 'lost';
  if (!isLost && (!hasSnapshot() || cluster().has_quorum)) return null;
  const others = otherNodes();
  const text = [
    isLost
      ? `${sentence(refusal.value || 'this node is not responding')} Retrying.`
      : 'Check the power and network cables of the other nodes. Until more than half are online, running applications '
        + 'continue, but nothing can be changed or moved.',
    !isLost && reach(),
    hasSnapshot() && 'This page shows the last known state.',
    isLost && !refusal.value && 'If this lasts, reload the page: the certificate may have been renewed.',
    others.length > 0
      && (isLost ? 'You can also sign in on another node.' : 'If only this node is cut off, another one may still work.'),
  ];
  return html`<div class="banner">
    <${Notice} tone="bad" title=${isLost ? 'Connection lost' : 'No quorum: too few nodes are online'}
      actions=${others}>
      ${text.filter(Boolean).join(' ')}
    <//>
  </div>`;
}
