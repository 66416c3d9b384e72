// The remedies that change something, by action. Each receives the remedy's target and the problem's subject.

import { get } from '../../lib/api.js';
import { service } from '../../lib/live.js';
import { href, navigate } from '../../lib/router.js';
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

/** @type {Record<string, (target: string, subject: import('../../lib/types.js').Subject) => Promise<unknown>>} */
export default {
  restart_service: (name) => restart(requireService(name)),
  rollback_service: (name) => rollBack(requireService(name)),
  rollback_stack: (name) => navigate(`${href('stacks', name)}?rollback=1`),
  back_up_volume: (name, subject) => backUpVolume(subject.id || name),
  use_copies: (id, { name }) => switchToCopies(id, `Use the returned data of ${name}?`),
  dismiss_copies: (id, { name }) => dismissCopies(id, `Keep the current data of ${name}?`),
  label_disposable: (paths, { name }) => labelDisposable(requireService(name), paths),
  activate_node: (id) => updateNode(id, () => ({ Availability: 'active' })),
};
