// The title of a file or directory, the path to it, and the applications that use its volume.

import { dateTime } from '../../lib/format.js';
import { service } from '../../lib/live.js';
import { href } from '../../lib/router.js';
import { sharedFolderOf } from '../../lib/shared-folders.js';
import { serviceStatus, stackStatus } from '../../lib/status.js';
import { Badge, Button, html, Notice, PageHeader } from '../../ui.js';
import { restart } from '../services/actions.js';
import { restartStack } from '../stacks/actions.js';
import { linkTo, nameOf, parentOf, TRASH_TRAIL } from './place.js';

/** @import {Status, View} from '../../lib/types.js' */
/** @import {Place} from './place.js' */

/** @type {(place: Place) => {name: string, link: string, status: Status, restart: () => Promise<void>}[]} */
export function applicationsOf({ volume }) {
  const all = volume.Services.flatMap((name) => service(name) ?? []).filter((user) => !user.shared_folder).map((user) => {
    const { name, stack } = user;
    return stack
      ? { name: stack, link: href('stacks', stack), status: stackStatus(stack), restart: () => restartStack(stack) }
      : { name, link: href('services', name), status: serviceStatus(user), restart: () => restart(user) };
  });
  return [...new Map(all.map((it) => [it.link, it])).values()];
}

/** @type {(place: Place) => {label: string, href: string}[]} */
function trail(place) {
  if (place.path === '/' && place.trash) return TRASH_TRAIL;
  if (place.path === '/') {
    return [sharedFolderOf(place.volume.Name) ? { label: 'Files', href: '#/shared' } : { label: 'Storage', href: '#/storage' }];
  }
  const parent = parentOf(place);
  return [...trail(parent), { label: nameOf(parent), href: linkTo(parent) }];
}

/** The children are the page's actions. @type {(props: {place: Place, children?: View}) => View} */
export function Header({ place, children }) {
  const { volume, path, source, trash } = place;
  const users = applicationsOf(place).map(({ name, link, status }) => html`
    <span key=${link}><a href=${link}>${name}</a> <${Badge} ...${status} /></span>`);
  const subtitle = html`<div class="row">On ${volume.Hostname}${users.length > 0 && ', used by'}${users}</div>`;
  return html`
    <${PageHeader} title=${nameOf(place)} parents=${trail(place)} subtitle=${!source && subtitle}>${children}<//>
    ${trash && html`<${Notice} tone="busy" title="In the trash since ${dateTime(trash.time)}">
      These files are read-only. Download them here, or restore the entry on the Trash page.
    <//>`}
    ${source && html`<${Notice} tone="busy" title=${source.time ? `Backup from ${dateTime(source.time)}` : 'Backup'}
      actions=${html`<${Button} small href=${linkTo({ volume, path })}>Show current files<//>`}>
      Nothing changes until you restore a file or directory.
    <//>`}`;
}
