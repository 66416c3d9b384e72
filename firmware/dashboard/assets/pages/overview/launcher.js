// The icons of the applications. A tap opens one, and a badge marks only an exception.

import { capitalize, imageName, matches } from '../../lib/format.js';
import { lossOf } from '../../lib/protection.js';
import { AppIcon } from '../../ui/app-icon.js';
import { addressOf } from '../../ui/applications.js';
import { Badge, Card, classes, Dialog, Empty, html, Menu, Resource, useModule, useState } from '../../ui.js';

/** @import {MenuItem} from '../../ui/buttons.js' */
/** @import {Service, Status, View} from '../../lib/types.js' */
/** @import {Application} from './applications.js' */

/** @type {(service: Service) => string} */
const searchText = ({ name, image, urls = [], ports }) =>
  [name, imageName(image), ...urls, ...ports.map((port) => port.published)].join(' ');

/** The most urgent exception, if there is one. @type {(application: Application) => Status | undefined} */
function badgeOf({ name, status, hasUpdate, failure }) {
  if (status.tone !== 'good') return status;
  if (failure) return { tone: 'warning', label: `${capitalize(failure)} failed` };
  if (lossOf(name).kind === 'everything') return { tone: 'warning', label: 'Data at risk' };
  return hasUpdate ? { tone: 'busy', label: 'Update' } : undefined;
}

/** Keeps the stack pages' modules out of the first load. @type {(application: Application) => Promise<unknown>} */
async function remove({ name, app }) {
  const { removeStack, uninstall } = await import('../stacks/actions.js');
  return app ? uninstall(app) : removeStack(name);
}

/** @type {(application: Application, onSignIn: () => void) => (MenuItem | false | undefined)[]} */
function menuOf(application, onSignIn) {
  const { link, app, isStack } = application;
  return [
    app && { label: 'Sign-in details', icon: 'key-round', onSelect: onSignIn },
    { label: 'Logs', icon: 'file-text', href: `${link}/logs` },
    isStack && { label: 'Files', icon: 'folder', href: `${link}/files` },
    isStack && { label: 'Update', icon: 'refresh-cw', href: `${link}/updates` },
    { label: 'Manage', icon: 'settings', href: link },
    isStack && { label: 'Uninstall', icon: 'trash-2', danger: true, onSelect: () => remove(application) },
  ];
}

/** @type {(props: {app: Application['app'], address: string, onClose: () => void}) => View} */
function LazySignIn(props) {
  const module = useModule(() => import('../apps/sign-in.js'));
  return module.data
    ? html`<${module.data.SignInDialog} ...${props} />`
    : html`<${Dialog} title="Sign-in details" onClose=${props.onClose}><${Resource} of=${module} /><//>`;
}

/** @type {(props: {application: Application}) => View} */
function Tile({ application }) {
  const { title, link, status, services, app } = application;
  const [showsSignIn, setShowsSignIn] = useState(false);
  const badge = badgeOf(application);
  const isIdle = status.tone === 'neutral';
  const address = addressOf(services, app);
  // An application without a web page, or one that does not run, opens its page here.
  const target = address ? { href: address, target: '_blank', rel: 'noreferrer' } : { href: link };
  return html`<li class=${classes('application', isIdle && 'idle')}>
    <a class="launch" ...${target} title=${address || title}>
      <${AppIcon} name=${title} entry=${app} /><span class="name">${title}</span>
    </a>
    ${status.tone === 'good' && html`<span class="sr-only">${status.label}</span>`}
    ${badge && html`<a class="exception" href=${badge.label === 'Update' ? `${link}/updates` : link}>
      <${Badge} ...${badge} /><span class="sr-only"> (${title})</span>
    </a>`}
    <${Menu} label="Actions for ${title}" items=${menuOf(application, () => setShowsSignIn(true))} />
    ${showsSignIn && html`<${LazySignIn} ...${{ app, address }} onClose=${() => setShowsSignIn(false)} />`}
  </li>`;
}

/** @type {(props: {applications: Application[], search: string}) => View} */
export function Launcher({ applications, search }) {
  const shown = applications.filter(({ title, name, status, services }) =>
    matches(search, title, name, status.label, ...services.map(searchText)));
  if (shown.length === 0) {
    return html`<${Card}><${Empty} icon="search" title="No application matches “${search}”">
      Search by name, service, image, address or state.
    <//><//>`;
  }
  return html`<ul class="applications" aria-label="Applications">
    ${shown.map((application) => html`<${Tile} key=${application.link} application=${application} />`)}
  </ul>`;
}
