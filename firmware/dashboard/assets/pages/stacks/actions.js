// Stops, starts and removes stacks.

import { del, get, post, url } from '../../lib/api.js';
import { count } from '../../lib/format.js';
import { servicesOf } from '../../lib/live.js';
import { href, navigate } from '../../lib/router.js';
import { sharedFolderOf } from '../../lib/shared-folders.js';
import { Checkbox, confirm, html, toast, useState } from '../../ui.js';
import { layerNote } from '../trash/layers.js';
import { operationStarted } from './operations.js';
import { dismissRollout, lacksFiles } from './progress.js';

/**
 * The volumes that a stack created or uses.
 * @param {string} name
 * @param {AbortSignal} [signal]
 * @returns {Promise<import('../storage/model.js').Volume[]>}
 */
export async function volumesOf(name, signal) {
  const { Volumes: volumes } = await get('/bramble/storage', { signal });
  const services = servicesOf(name).map((service) => service.name);
  return volumes.filter((volume) => volume.Labels['com.docker.stack.namespace'] === name
    || volume.Services.some((service) => services.includes(service)));
}

/**
 * @param {string} name
 * @returns {Promise<void>}
 */
export async function stopStack(name) {
  const isStopped = await confirm({
    title: `Stop ${name}?`,
    message: `${count(servicesOf(name).length, 'service')} will be unavailable until you start the stack. `
      + `Its volumes, settings and ports are kept. ${layerNote(true)}`,
    action: 'Stop stack',
    run: () => post(url`/bramble/stacks/${name}/stop`),
  });
  if (isStopped) dismissRollout();
}

/**
 * @param {string} name
 * @returns {Promise<void>}
 */
export async function startStack(name) {
  await post(url`/bramble/stacks/${name}/start`);
  toast(`Starting ${name}`);
}

/**
 * @param {string} name
 * @returns {Promise<void>}
 */
export async function restartStack(name) {
  const isDone = await confirm({
    title: `Restart ${name}?`,
    message: `Its containers are replaced. Volumes are kept. ${layerNote(true)}`,
    action: 'Restart',
    danger: false,
    run: () => post(url`/bramble/stacks/${name}/restart`),
  });
  if (isDone) toast(`Restarting ${name}`);
}

/**
 * @param {string} name
 * @param {string} [reason] Precedes the message.
 * @returns {Promise<void>}
 */
export async function removeStack(name, reason = '') {
  const path = url`/bramble/stacks/${name}`;
  const [plan, volumes] = await Promise.all([del(path, { query: { 'dry-run': true } }), volumesOf(name)]);
  const losses = ['service', 'secret', 'config', 'network'].flatMap((kind) => {
    const names = plan.Changes.filter((change) => change.Kind === kind).map((change) => change.Name);
    return names.length > 0 ? `${count(names.length, kind)}: ${names.join(', ')}` : [];
  });
  losses.push('Its logs');
  if (!lacksFiles(name)) losses.push('The Compose file, .env and other files of all revisions, with their passwords');
  const kept = [...new Set(volumes.map((volume) => volume.Name))].join(', ');
  const remains = kept ? `Its volumes and their backups are kept: ${kept}.` : 'It has no volumes. Its images are kept.';
  const message = `${reason} ${remains} ${layerNote(true)}`;
  const question = { title: `Remove ${name}?`, message, losses, action: 'Remove stack', typeName: name };
  if (!(await confirm({ ...question, run: () => del(path) }))) return;
  toast(`Removed ${name}`);
  navigate(href('stacks'));
}

/** @type {(props: {choice: {trash: boolean}}) => import('../../lib/types.js').View} */
function DataChoice({ choice }) {
  const [trash, setTrash] = useState(choice.trash);
  choice.trash = trash;
  return html`<div class="column">
    <p>${trash
      ? 'Its data and settings stay in the trash for a week, and you can restore the whole application from there.'
      : 'Its data, passwords and backups are kept. If you install it again under the same name, it continues with them.'}
      ${' '}${layerNote(true)}</p>
    <${Checkbox} label="Also move its data to the trash" checked=${trash} onChange=${setTrash}
      hint="Files in shared folders and its backups are kept." />
  </div>`;
}

/**
 * The name is not asked for, because either choice can be undone.
 * @param {import('../../lib/apps.js').InstalledApp} app
 * @returns {Promise<boolean>}
 */
export async function uninstall({ Stack, Title }) {
  const volumes = await volumesOf(Stack);
  const choice = { trash: false };
  const message = volumes.some(({ Name }) => !sharedFolderOf(Name))
    ? html`<${DataChoice} choice=${choice} />`
    : `It has no data of its own, so its passwords and settings may not be kept. ${layerNote(true)}`;
  let isFinished = true;
  const isDone = await confirm({
    title: `Uninstall ${Title}?`,
    message,
    losses: ['Its logs, and the history of its settings'],
    action: 'Uninstall',
    run: async () => {
      isFinished = !(await post(url`/bramble/stacks/${Stack}/uninstall`, { Trash: choice.trash })).Operation;
      operationStarted();
    },
  });
  if (isDone) toast(isFinished ? `Uninstalled ${Title}` : `Moving ${Title} to the trash`);
  return isDone;
}
