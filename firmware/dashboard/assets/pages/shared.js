// The Files page: the shared folders, which applications and computers use together.

import { del, put, url } from '../lib/api.js';
import { errorText } from '../lib/format.js';
import { node } from '../lib/live.js';
import { href } from '../lib/router.js';
import { listOf, loadSharedFolders, SHARED_ROUTE } from '../lib/shared-folders.js';
import { Badge, Button, Card, confirm, html, Icon, loadStyles, Menu, PageHeader, Resource } from '../ui.js';
import { useResource, useState } from '../ui.js';
import { AddDialog, BackupDialog } from './shared/dialogs.js';
import { MoveOffer } from './shared/offers.js';
import { Sharing } from './shared/sharing.js';

/** @import {SharedFolderList, SharedFolderStatus} from '../lib/api-types.js' */
/** @import {Status, View} from '../lib/types.js' */
/** @typedef {(component: (props: any) => View, props: object) => void} Open */

await loadStyles('/pages/files.css');

const POLL_INTERVAL = 3000;

/** @type {(shared: SharedFolderStatus) => Status} */
function statusOf({ Outage, HasBackups, IsOnShare }) {
  if (Outage) return { tone: 'bad', label: 'Unavailable' };
  if (HasBackups) return { tone: 'good', label: 'Backups on' };
  return { tone: 'neutral', label: IsOnShare ? 'On a share' : 'No backups' };
}

/** @type {(shared: SharedFolderStatus, open: Open, reload: () => unknown) => View} */
function menuOf(shared, open, reload) {
  const { Name, Stack, HasBackups, IsOnShare, Applications } = shared;
  const path = SHARED_ROUTE + url`/${Name}`;
  /** @type {() => Promise<unknown>} */
  const stopBackups = () => confirm({
    title: `Stop backing up ${Name}?`,
    message: 'Its earlier backups are kept.',
    action: 'Turn backups off',
    run: () => put(`${path}/backup`, { IsEnabled: false }).then(reload),
  });
  /** @type {() => Promise<unknown>} */
  const remove = () => confirm({
    title: `Remove the shared folder ${Name}?`,
    message: `Its files stay on ${shared.Place}, and its backups are kept. To use the files again, add it there again.`,
    action: 'Remove',
    run: () => del(path).then(reload),
  });
  const items = [
    !IsOnShare && (HasBackups
      ? { label: 'Turn backups off', icon: 'x', onSelect: stopBackups }
      : { label: 'Turn backups on', icon: 'calendar-clock', onSelect: () => open(BackupDialog, { shared }) }),
    !IsOnShare && { label: 'Backups and restore', icon: 'history', href: href('stacks', Stack, 'backups') },
    { label: 'Remove', icon: 'trash-2', danger: true, disabled: Applications.length > 0, onSelect: remove },
  ];
  return html`<${Menu} label="Actions for ${Name}" items=${items} />`;
}

/** @type {(props: {shared: SharedFolderStatus, list: SharedFolderList, open: Open, reload: () => unknown}) => View} */
function Row({ shared, list, open, reload }) {
  const { Name, Place, Path, Node, Outage, Applications } = shared;
  if (!Path) {
    return html`<li>
      <span class="entry"><${Icon} name="folder" /><span class="grow">
        <span class="name">${Name}</span><span class="muted small">Not in use yet</span>
      </span></span>
      <${Button} changes small label="Choose where ${Name} is stored"
        onClick=${() => open(AddDialog, { list, name: Name })}>Choose where<//>
    </li>`;
  }
  const users = Applications.length > 0 ? `, used by ${listOf(Applications)}` : '';
  return html`<li>
    <a href=${href('files', `${node(Node)?.id}:${Path}`)}><${Icon} name="folder" /><span class="grow">
      <span class="name">${Name}</span>
      <span class="muted small">${Outage ? errorText(Outage) : `On ${Place}${users}`}</span>
    </span></a>
    <${Badge} ...${statusOf(shared)} />${menuOf(shared, open, reload)}
  </li>`;
}

/** @type {() => View} */
export default function Shared() {
  const resource = useResource(loadSharedFolders, [], { interval: POLL_INTERVAL });
  const { data, reload } = resource;
  const [dialog, setDialog] = useState(/** @type {View} */ (null));
  /** @type {Open} */
  const open = (component, props) =>
    setDialog(html`<${component} ...${props} onDone=${reload} onClose=${() => setDialog(null)} />`);
  return html`
    <${PageHeader} title="Files" subtitle="Shared folders hold the files that your applications and computers use together.">
      <${Button} changes icon="plus" disabled=${!data} onClick=${() => open(AddDialog, { list: data })}>
        New shared folder
      <//>
    <//>
    <${Resource} of=${resource}>${(list) => html`
      ${list.Private.map((offer) => html`<${MoveOffer} key=${offer.Stack} ...${{ offer, list, open, reload }} />`)}
      <${Card} flush><ul class="file-list" aria-label="Shared folders">
        ${list.SharedFolders.map((shared) => html`<${Row} key=${shared.Name} ...${{ shared, list, open, reload }} />`)}
      </ul><//>
      <${Sharing} ...${{ list, open, reload }} />`}
    <//>
    ${dialog}`;
}
