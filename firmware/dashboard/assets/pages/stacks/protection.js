// What the loss of a node would cost a stack, and the actions that change it.

import { errorText } from '../../lib/format.js';
import { servicesOf } from '../../lib/live.js';
import { isInProgress, lossOf, protectionOf, useProtection } from '../../lib/protection.js';
import { href } from '../../lib/router.js';
import { loadSharedFolders } from '../../lib/shared-folders.js';
import { ProtectionLines } from '../../ui/protection-lines.js';
import { Badge, Button, Card, confirm, Facts, html, Notice, Progress, useResource, useState } from '../../ui.js';
import { scheduleLabel } from '../storage/schedule.js';
import { ProtectDialog } from './protection/dialog.js';
import { currentRunOf, runOf, setRun, testFailover, unprotect } from './protection/runs.js';

/** @import {Redundancy} from '../../lib/api-types.js' */
/** @import {ApplicationStatus, DataStatus} from '../../lib/protection.js' */
/** @import {View} from '../../lib/types.js' */

/** @type {Record<Redundancy, string>} */
const STATES = {
  plain: 'one copy',
  excluded: 'excluded',
  converting: 'converting',
  syncing: 'syncing its second copy',
  degraded: 'degraded',
  redundant: 'two copies in sync',
};

/** @type {(volume: DataStatus) => boolean} */
const isReplicated = ({ State }) => State !== 'plain' && State !== 'excluded';

/** @type {(application: ApplicationStatus) => Promise<unknown>} */
const confirmUnprotect = ({ Name, Volumes }) => confirm({
  title: `Stop protecting ${Name}?`,
  message: Volumes.some(isReplicated)
    ? 'The stack stops once, and the volumes that were replicated for it become plain again. Its backups are kept.'
    : 'The stack keeps running. Its backups are kept.',
  losses: [
    Volumes.some(isReplicated) && 'The second copies of those volumes, and the ability to fail over',
    'Its backup schedule, unless automatic backups or its labels provide one',
    'Its choice of caches and excluded mounts',
  ].filter(Boolean),
  action: 'Stop protecting',
  run: () => unprotect(Name),
});

/** @type {(name: string) => Promise<unknown>} */
const confirmFailover = (name) => confirm({
  title: `Test the failover of ${name}?`,
  message: 'The stack stops, hands its volumes over to their second node, and starts there. It is unavailable '
    + 'meanwhile, and stays on that node afterwards.',
  action: 'Test failover',
  danger: false,
  run: () => testFailover(name),
});

/** Why a failover cannot be tested now; empty if it can. @type {(application: ApplicationStatus) => string} */
function testObstacle({ Name, Volumes, IsRunning }) {
  if (!Volumes.every(({ State }) => State === 'redundant')) return 'A test needs two copies of every volume in sync.';
  return IsRunning && servicesOf(Name).some((it) => it.running > 0) ? '' : 'A test needs the stack to run.';
}

/** The progress or outcome of the last action. @type {(props: {name: string}) => View} */
function RunNotice({ name }) {
  const run = currentRunOf(name);
  const isBusy = run?.tone === 'busy';
  const dismiss = !isBusy && html`<${Button} small onClick=${() => setRun(name)}>Dismiss<//>`;
  return run && html`<div role="status"><${Notice} tone=${run.tone} title=${run.title} actions=${dismiss}>
    ${isBusy ? html`<${Progress} label=${run.text} />` : run.text}
  <//></div>`;
}

/** @type {(props: {application: ApplicationStatus, isCurrent: boolean}) => View} */
function Details({ application, isCurrent }) {
  const { IsProtected, FailsOver, Obstacle, Volumes, Backups = [] } = application;
  const schedules = new Set(Backups.map(({ Schedule, Reason }) => `${scheduleLabel(Schedule)}, because ${Reason}`));
  const failover = FailsOver ? 'Yes, with its data' : `No. ${errorText(Obstacle)}`;
  const data = Volumes.map(({ Name, Node, State, Reason }) =>
    html`<p>${Name} on ${Node}: ${STATES[State] ?? State}${Reason && ` (${Reason})`}</p>`);
  return html`<${Facts} items=${[
    ['Settings', IsProtected ? 'Chosen for this stack' : 'Those of the cluster, and its own labels'],
    schedules.size > 0 && ['Backed up', [...schedules].join('; ')],
    Volumes.length > 0 && ['Fails over', isCurrent ? failover : 'Checking…'],
    Volumes.length > 0 && ['Data', data],
  ]} />`;
}

/** The shared folders of an application have their own backups. @type {(props: {name: string}) => View} */
function SharedFolderNotes({ name }) {
  const { data, error } = useResource(loadSharedFolders, [name]);
  if (error && protectionOf(name)?.Mounts?.some(({ SharedFolder }) => SharedFolder)) {
    return html`<p class="muted small">This does not cover its <a href=${href('shared')}>shared folders</a>, whose${' '}
      backups could not be checked.</p>`;
  }
  const used = data?.SharedFolders.filter(({ Applications }) => Applications.includes(name)) ?? [];
  return used.map(({ Name, HasBackups }) => html`<p key=${Name} class="muted small">
    This does not cover the <a href=${href('shared')}>shared folder ${Name}</a>, which${' '}
    ${HasBackups ? 'has its own backups' : 'Bramble does not back up'}.
  </p>`);
}

/** @type {(props: {name: string}) => View} */
export function Protection({ name }) {
  const { data, error, reload } = useProtection();
  const [isOpen, setOpen] = useState(false);
  const [loss, found] = [lossOf(name), protectionOf(name)];
  const isBusy = runOf(name)?.tone === 'busy';
  const isTestable = found?.Volumes.some(isReplicated);
  const obstacle = found && isTestable && testObstacle(found);
  const actions = html`
    ${error && html`<${Button} small icon="refresh-cw" onClick=${reload}>Check again<//>`}
    ${isTestable && html`<${Button} small changes icon="arrow-right-left" disabled=${isBusy || Boolean(obstacle)}
      onClick=${() => confirmFailover(name)}>Test failover<//>`}
    ${found?.IsProtected && html`<${Button} small changes onClick=${() => confirmUnprotect(found)}
      disabled=${isBusy && !found.Volumes.some(isInProgress)}>Stop protecting<//>`}
    <${Button} small changes icon="shield-check" disabled=${isBusy || !data} onClick=${() => setOpen(true)}>
      ${found?.IsProtected ? 'Change protection' : 'Protect'}
    <//>`;
  return html`
    <${RunNotice} name=${name} />
    <${Card} title="Protection" actions=${actions}>
      <${ProtectionLines} names=${[name]} />
      <div class="row"><span class="muted">If its node is lost</span><${Badge} ...${loss} /></div>
      <${SharedFolderNotes} name=${name} />
      <details>
        <summary>Details</summary>
        <p>${loss.text}</p>
        ${found && html`<${Details} application=${found} isCurrent=${loss.kind !== 'checking'} />`}
      </details>
      ${obstacle && !isBusy && html`<p class="muted small">${obstacle}</p>`}
    <//>
    ${isOpen && html`<${ProtectDialog} name=${name} onClose=${() => setOpen(false)} />`}`;
}
