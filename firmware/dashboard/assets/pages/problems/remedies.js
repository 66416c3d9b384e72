// The remedies that change something, by action. Each receives the remedy's target and the problem's subject.

import { get, post } from '../../lib/api.js';
import { service } from '../../lib/live.js';
import { href, navigate } from '../../lib/router.js';
import { confirm, html } from '../../ui.js';
import { updateNode } from '../nodes/actions.js';
import { labelDisposable, restart, rollBack } from '../services/actions.js';
import { backUp, dismissCopies, switchToCopies } from '../storage/actions.js';
import { findVolume } from '../storage/model.js';

/** @type {(key: string) => Promise<void>} */
async function backUpVolume(key) {
  const volume = findVolume(await get('/bramble/volumes', { query: { all: true } }), key);
  if (!volume) throw new Error('the volume was removed');
  await backUp(volume);
}

/** @type {(name: string) => import('../../lib/types.js').Service} */
function requireService(name) {
  const found = service(name);
  if (!found) throw new Error(`the service ${name} was removed`);
  return found;
}

/** `mapping` is `OLD=NEW`, or empty for the cluster's own proposal. @type {(mapping: string) => Promise<boolean>} */
async function renumber(mapping) {
  const map = mapping ? [mapping] : [];
  /** @type {{changes: {holder: string, old: string, new: string}[], warnings: string[]}} */
  const { changes, warnings } = await post('/bramble/renumbering?dry-run=1', { map });
  const rows = changes.map((change) => (change.old ? `${change.holder}: ${change.old} → ${change.new}` : change.holder));
  return confirm({
    title: 'Change these addresses?',
    message: html`<ul>${[...rows, ...warnings].map((row) => html`<li>${row}</li>`)}</ul>
      <p>If a device, such as a NAS, has another address, use <code>bramble network renumber --map OLD=NEW</code>.</p>`,
    action: 'Renumber',
    danger: false,
    run: () => post('/bramble/renumbering', { map, confirmed: changes }),
  });
}

/** @type {(command: string) => Promise<boolean>} */
function showCommand(command) {
  const message = html`<code>${command}</code>`;
  return confirm({ title: 'Run this command in a terminal', message, action: 'Done', danger: false });
}

/** @type {Record<string, (target: string, subject: import('../../lib/types.js').Subject) => Promise<unknown>>} */
export default {
  restart_service: (name) => restart(requireService(name)),
  rollback_service: (name) => rollBack(requireService(name)),
  rollback_stack: (name) => navigate(`${href('stacks', name)}?rollback=1`),
  back_up_volume: (name, subject) => backUpVolume(subject.id || name),
  use_copies: (id, { name }) => switchToCopies(id, `Use the returned data of ${name}?`),
  dismiss_copies: (id, { name }) => dismissCopies(id, `Keep the current data of ${name}?`),
  label_disposable: (paths, { name }) => labelDisposable(requireService(name), paths),
  renumber,
  run_command: showCommand,
  activate_node: (id) => updateNode(id, () => ({ Availability: 'active' })),
};
