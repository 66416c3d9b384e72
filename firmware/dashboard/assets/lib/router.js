// Routes are URL fragments: `#/PAGE/PATH?QUERY`.

import { confirm } from '../ui/dialogs.js';
import { useLayoutEffect } from '../vendor/hooks.mjs';
import { computed, signal } from '../vendor/signals.mjs';

/** @typedef {{path: string[], query: URLSearchParams}} PageProps */

/** Keeps bookmarks from earlier releases working. */
const ALIASES = new Map([
  ['#/service', '#/services'],
  ['#/board', '#/nodes'],
  ['#/deploy', '#/stacks?new=1'],
  ['#/computers', '#/settings/access'],
]);

const shown = signal(location.hash);
let unsavedForms = 0;

/** @type {() => string} */
export const currentHash = () => shown.value;

export const route = computed(() => {
  const [address, ...query] = shown.value.replace(/^#\/\w+/, (start) => ALIASES.get(start) ?? start).split('?');
  const [page = 'overview', ...path] = address.split('/').slice(1).filter(Boolean).map(decode);
  return { page, path, query: new URLSearchParams(query.join('?')) };
});

/** Leaves a malformed escape as it is. @type {(segment: string) => string} */
function decode(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

/** @type {(...segments: (string | number)[]) => string} */
export const href = (...segments) => `#/${segments.map(encodeURIComponent).join('/')}`;

/**
 * Opens a route. `force` discards unsaved changes without asking.
 * @type {(hash: string, options?: {replace?: boolean, force?: boolean}) => Promise<void>}
 */
export async function navigate(hash, { replace = false, force = false } = {}) {
  const question = { title: 'Leave this page?', losses: ['Your unsaved changes'], action: 'Discard changes' };
  if (unsavedForms > 0 && !force && !(await confirm(question))) return;
  history[replace ? 'replaceState' : 'pushState'](null, '', hash || '#/');
  shown.value = location.hash;
}

/** Asks before the user leaves unsaved changes behind. @type {(isDirty: boolean) => void} */
export function useLeaveGuard(isDirty) {
  useLayoutEffect(() => {
    unsavedForms += Number(isDirty);
    return () => {
      unsavedForms -= Number(isDirty);
    };
  }, [isDirty]);
}

addEventListener('hashchange', () => {
  const target = location.hash;
  if (unsavedForms > 0) history.replaceState(null, '', shown.value || '#/');
  navigate(target, { replace: true });
});

addEventListener('beforeunload', (event) => {
  if (unsavedForms > 0) event.preventDefault();
});
