// The start page: one sentence of status, the applications, what needs attention, the nodes and the protection.

import { capitalize, count } from '../lib/format.js';
import { isCurrent, nodes } from '../lib/live.js';
import { conditions, toneOf } from '../lib/problems.js';
import { protectedNames } from '../lib/protection.js';
import { href } from '../lib/router.js';
import { ProtectionLines } from '../ui/protection-lines.js';
import { Activity, Button, Card, html, PageHeader, PendingNodes, Problems, SearchField, useState } from '../ui.js';
import { useApplications } from './overview/applications.js';
import { FirstSteps, NEW_STACK } from './overview/first-steps.js';
import { Launcher } from './overview/launcher.js';
import { NodePicture } from './overview/nodes.js';
import { LastCheck, OsOffer, useOsUpdates } from './overview/os-offer.js';
import { ProtectionNotice } from './overview/protection.js';

/** @import {View} from '../lib/types.js' */
/** @import {Application} from './overview/applications.js' */

const UPDATES_INTERVAL = 30_000;
const UPDATES_PAGE = '#/stacks?updates=1';

/** @type {() => View} */
export default function Overview() {
  const applications = useApplications();
  const updates = useOsUpdates(UPDATES_INTERVAL).data;
  const [search, setSearch] = useState('');
  const isEmpty = applications.length === 0;
  return html`<div class="column overview">
    <${PageHeader} title="Overview" subtitle=${html`<${Status} applications=${applications} />`}>
      ${!isEmpty && html`
        <${SearchField} label="Search applications" value=${search} onInput=${setSearch} />
        <${Button} icon="refresh-cw" href=${UPDATES_PAGE}>Updates<//>
        <${Button} changes icon="plus" href=${NEW_STACK}>New stack<//>
        <${Button} changes kind="primary" icon="store" href=${href('apps')}>Install an app<//>`}
    <//>
    <${PendingNodes} />
    ${!isEmpty && html`<${Launcher} ...${{ applications, search }} />`}
    <${Problems} problems=${conditions()} />
    <${OsOffer} updates=${updates} />
    ${isEmpty && html`<${FirstSteps} />`}
    <${NodePicture} applications=${applications} />
    ${!isEmpty && html`
      <${Card} title="Protection" actions=${html`<${Button} small href="#/storage?tab=backups">Details<//>`}>
        <${ProtectionLines} names=${protectedNames()} />
        <${ProtectionNotice} />
      <//>
      <${Card} title="Away from home" description="Open your applications on your phone, wherever you are."
        actions=${html`<${Button} small icon="smartphone" href=${href('settings', 'away')}>Connect a phone<//>`} />
      <${Card} title="Recent activity"><${Activity} limit=${6} /><//>`}
    <${LastCheck} updates=${updates} />
  </div>`;
}

/** @type {(applications: Application[]) => string} */
function describeRunning(applications) {
  const total = applications.length;
  const running = applications.filter(({ status }) => status.tone === 'good').length;
  if (total === 0) return `${count(nodes().length, 'node is', 'nodes are')} waiting for your first application`;
  const share = `${running} of ${count(total, 'application')}`;
  if (!isCurrent()) return `${share} ran when the cluster last responded`;
  if (total === 1) return `your application ${running === 1 ? 'is' : 'is not'} running`;
  if (running < total) return `${share} ${running === 1 ? 'is' : 'are'} running`;
  return `all ${total} applications are running`;
}

/** Begins with the most urgent problem. @type {(props: {applications: Application[]}) => View} */
function Status({ applications }) {
  const [problem] = conditions();
  const running = describeRunning(applications);
  const outdated = applications.filter(({ hasUpdate }) => hasUpdate).length;
  const start = problem
    ? html`<a class="text-${toneOf(problem)}" href=${href('problems', problem.key)}>${problem.title}</a>; ${running}`
    : capitalize(running);
  const updates = html`, and <a href=${UPDATES_PAGE}>${count(outdated, 'has an update', 'have updates')}</a>`;
  return html`<p class="status-sentence">${start}${outdated > 0 && updates}.</p>`;
}
