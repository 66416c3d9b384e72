// The leader's last check of each application for updates. Reading it contacts no registry or store.

import { get } from './api.js';
import { useResource } from './hooks.js';
import { stacks } from './live.js';

/** @import {AppUpdates} from './api-types.js' */

const POLL_INTERVAL = 15_000;

/** A deployment outdates a result, so it is loaded again. @type {() => import('./hooks.js').Resource<AppUpdates>} */
export function useUpdateChecks() {
  const revisions = stacks().map(({ name, revision }) => `${name} ${revision}`).join();
  return useResource((signal) => get('/bramble/app-updates', { signal }), [revisions], { interval: POLL_INTERVAL });
}
