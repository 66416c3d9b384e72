// The permissions of this browser's credentials. The node enforces them; the dashboard only disables forbidden actions.

import { computed, effect, signal } from '../vendor/signals.mjs';
import { get } from './api.js';
import { isCurrent } from './live.js';

const TIMEOUT = 5000;

const scope = signal(/** @type {'loading' | 'unknown' | 'full' | 'read'} */ ('loading'));
const isOnline = computed(isCurrent);

/** A failed lookup must not lock the administrator out during an outage. @type {() => boolean} */
export const mayChange = () => scope.value === 'full' || scope.value === 'unknown';

/** @type {() => boolean} */
export const isReadOnly = () => scope.value === 'read';

/** Looks the permissions up, and again after each outage until that succeeds. @type {() => void} */
export function loadAccess() {
  effect(() => {
    const isDue = isOnline.value ? ['loading', 'unknown'].includes(scope.peek()) : scope.peek() === 'loading';
    if (!isDue) return;
    const options = { signal: AbortSignal.timeout(TIMEOUT) };
    Promise.all([get('/bramble/accesses', options), get('/dashboard/session', options)]).then(([all, own]) => {
      scope.value = all.find((it) => it.id === own.id)?.is_read_only ? 'read' : 'full';
    }, () => {
      if (scope.peek() === 'loading') scope.value = 'unknown';
    });
  });
}
