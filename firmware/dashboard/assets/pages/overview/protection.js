// What the loss of a node would cost, and the offer to back up every application.

import { count, errorText } from '../../lib/format.js';
import { applicationStacks, nodes } from '../../lib/live.js';
import { applicationsLosing, useProtection } from '../../lib/protection.js';
import { href } from '../../lib/router.js';
import { Button, Dialog, html, Notice, Resource, signal, useModule, useState } from '../../ui.js';

/** @import {View} from '../../lib/types.js' */

const NAME_LIMIT = 5;
const DECLINED_KEY = 'bramble-declined-backups';

/** A second node makes backups possible, and a third automatic failover. Further ones add nothing. */
const SIZE_MAX = 3;

/** The size of the cluster when the offer was last declined. It is made again when more becomes possible. */
const declinedAt = signal(Number(localStorage.getItem(DECLINED_KEY)));

/** @type {() => number} */
const size = () => Math.min(nodes().length, SIZE_MAX);

/** @type {() => void} */
function decline() {
  localStorage.setItem(DECLINED_KEY, String(size()));
  declinedAt.value = size();
}

/** @type {(props: {applications: import('../../lib/protection.js').ApplicationStatus[]}) => View} */
function FailoverOffer({ applications }) {
  const stacks = applications.filter(({ Name, IsProtected, FailsOver, Volumes }) =>
    !IsProtected && !FailsOver && Volumes.length > 0 && applicationStacks().some(({ name }) => name === Name));
  const links = stacks.slice(0, NAME_LIMIT).map(({ Name }) => html`
    <${Button} key=${Name} small href=${href('stacks', Name)}>Protect ${Name}<//>`);
  return stacks.length > 0 && html`<${Notice} title="Your applications can now survive the loss of a node"
    actions=${html`${links}<${Button} small kind="ghost" onClick=${decline}>Not now<//>`}>
    A protected application keeps a live copy of its data on a second node, and restarts there automatically.
  <//>`;
}

/** Keeps the Storage page's modules out of the first load. @type {(props: {onClose: () => void}) => View} */
function EnableDialog({ onClose }) {
  const module = useModule(() => import('../storage/automatic.js'));
  return module.data
    ? html`<${module.data.AutomaticDialog} settings=${null} onClose=${onClose} />`
    : html`<${Dialog} title="Back up all applications" onClose=${onClose}><${Resource} of=${module} /><//>`;
}

/** @type {(props: {onEnable: () => void}) => View} */
function Advice({ onEnable }) {
  const { data, error, reload } = useProtection();
  if (error) {
    return html`<${Notice} tone="warning" title="It is unknown whether your data would survive the loss of a node"
      actions=${html`<${Button} small icon="refresh-cw" onClick=${reload}>Check again<//>`}>${errorText(error)}<//>`;
  }
  if (!data) return null;
  const exposed = applicationsLosing('everything');
  const enable = html`<${Button} small changes icon="calendar-clock" onClick=${onEnable}>Back up all applications<//>`;
  if (exposed.length > 0) {
    const more = exposed.length > NAME_LIMIT ? ` and ${exposed.length - NAME_LIMIT} more` : '';
    const view = html`<${Button} small href="#/storage?tab=backups">View backups<//>`;
    return html`<${Notice} tone="warning" actions=${data.Default ? view : enable}
      title="${count(exposed.length, 'application')} would lose everything with a node">
      ${`Some data of ${exposed.slice(0, NAME_LIMIT).join(', ')}${more} has no second copy and no backup elsewhere. `}
      ${data.Default
        ? 'Automatic backups are on, but they count only once one is stored away from the data.'
        : 'Back up all applications, or protect a stack on its page.'}
      ${size() < 2 && ' With one node, backups need a USB disk or a share.'}
    <//>`;
  }
  if (declinedAt.value >= size()) return null;
  if (data.Default && data.CanFailOver) return html`<${FailoverOffer} applications=${data.Applications} />`;
  const isOffered = !data.Default && data.Applications.some((it) => it.Volumes.length > 0);
  const areProtected = data.Applications.every((application) => application.IsProtected || application.Volumes.length === 0);
  const title = areProtected ? 'New applications get no automatic backups' : 'Automatic backups are off';
  return isOffered && html`<${Notice} title=${title}
    actions=${html`${enable}<${Button} small kind="ghost" onClick=${decline}>Not now<//>`}>
    One setting backs up every application, including those that you add later.
  <//>`;
}

/** @type {() => View} */
export function ProtectionNotice() {
  const [isOpen, setOpen] = useState(false);
  return html`
    <${Advice} onEnable=${() => setOpen(true)} />
    ${isOpen && html`<${EnableDialog} onClose=${() => setOpen(false)} />`}`;
}
