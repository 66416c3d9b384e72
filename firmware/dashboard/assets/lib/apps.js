// The stacks that were installed from a store, and the icons of store entries.

import { useEffect } from '../vendor/hooks.mjs';
import { computed, signal } from '../vendor/signals.mjs';
import { get, request, url } from './api.js';
import { isCurrent, services } from './live.js';

/**
 * @typedef {Pick<InstalledApp, 'Source' | 'ID' | 'Title' | 'Version' | 'HasIcon'>} Entry
 * @typedef {import('./api-types.js').InstalledApp} InstalledApp
 */

const TIMEOUT = 20_000;
/** A slow store must leave some of the browser's six connections to the rest of the dashboard. */
const ICON_CONNECTIONS = 3;
const ICONS_KEPT = 300;

const installed = signal(/** @type {InstalledApp[]} */ ([]));
const deployments = computed(() =>
  (isCurrent() ? services().filter((it) => it.stack).map((it) => `${it.id} ${it.stack_revision}`).join() : ''));
let loadedFor = '';

/** @type {(version: string) => Promise<void>} */
async function loadInstalled(version) {
  if (version === loadedFor) return;
  loadedFor = version;
  if (!version) return;
  // An older leader lacks the endpoint. Stacks then keep their initials, and the next page tries again.
  const apps = await get('/bramble/installed-apps', { signal: AbortSignal.timeout(TIMEOUT) }).catch(() => null);
  if (version !== loadedFor) return;
  if (apps) installed.value = apps;
  else loadedFor = '';
}

/** All callers share one request, which contacts no store. @type {() => InstalledApp[]} */
export function useInstalledApps() {
  const version = deployments.value;
  useEffect(() => {
    loadInstalled(version);
  }, [version]);
  return installed.value;
}

/** @type {(stack: ?string) => InstalledApp | undefined} */
export const useInstalledApp = (stack) => useInstalledApps().find((app) => app.Stack === stack);

/** @type {(entry: {Source: string, ID: string}) => string} */
export const entryPath = ({ Source, ID }) => url`/bramble/apps/${Source}/${ID}`;

/** Data URLs by entry path, oldest first. @type {Map<string, string>} */
const icons = new Map();
/** @type {((value: unknown) => void)[]} */
const waiting = [];
let connections = 0;

/** @type {(entry: Entry) => string | undefined} */
export const cachedIcon = (entry) => icons.get(entryPath(entry));

/** @type {(entry: Entry, signal: AbortSignal) => Promise<string>} */
export async function loadIcon(entry, signal) {
  const source = await loadImage(`${entryPath(entry)}/icon`, signal);
  if (icons.size >= ICONS_KEPT) icons.delete([...icons.keys()][0]);
  icons.set(entryPath(entry), source);
  return source;
}

/**
 * Resolves to a data URL. Unlike a blob URL, it has an origin of its own, also if an SVG is opened in a tab.
 * @type {(path: string, signal: AbortSignal) => Promise<string>}
 */
export async function loadImage(path, signal) {
  if (connections < ICON_CONNECTIONS) connections += 1;
  else await new Promise((resolve) => waiting.push(resolve));
  try {
    const image = await (await request(path, { signal })).blob();
    const reader = new FileReader();
    await new Promise((onload, onerror) => Object.assign(reader, { onload, onerror }).readAsDataURL(image));
    return String(reader.result);
  } finally {
    const next = waiting.shift();
    if (next) next(null);
    else connections -= 1;
  }
}
