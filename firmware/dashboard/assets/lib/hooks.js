// Hooks for asynchronous work: loading data and modules, and running actions.

import { useEffect, useMemo, useRef, useState } from '../vendor/hooks.mjs';
import { computed } from '../vendor/signals.mjs';
import { errorText } from './format.js';
import { cluster, connection, isVisible } from './live.js';
import { reloadWhenReachable } from './recover.js';

/**
 * @template T
 * @typedef {{data: T | undefined, error: Error | undefined, isLoading: boolean, reload: () => Promise<void>}} Resource
 */

const TYPING_DELAY = 500;
const NEAR_MARGIN = '400px';

const hasQuorum = computed(() => cluster().has_quorum);
const isLost = computed(() => connection.value === 'lost');

/**
 * Loads data when `inputs` change, after an outage, and every `interval` milliseconds while the tab is visible.
 * A reload keeps the previous data until it succeeds; new inputs discard it.
 * @template T
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {unknown[]} [inputs]
 * @param {{interval?: number}} [options]
 * @returns {Resource<T>}
 */
export function useResource(load, inputs = [], { interval } = {}) {
  /** @type {Omit<Resource<T>, 'reload'>} */
  const state = useMemo(() => ({ data: undefined, error: undefined, isLoading: true }), inputs);
  const [, setRevision] = useState(0);
  const latest = useRef({ load, state });
  latest.current = { load, state };
  const pending = useRef(new AbortController());

  const reload = useMemo(() => async () => {
    pending.current.abort();
    pending.current = new AbortController();
    const [{ signal }, { load, state }] = [pending.current, latest.current];
    state.isLoading = true;
    const outcome = await Promise.resolve(signal).then(load)
      .then((data) => ({ data, error: undefined }), (error) => ({ error }));
    if (signal.aborted) return;
    Object.assign(state, outcome, { isLoading: false });
    setRevision((revision) => revision + 1);
  }, []);

  // Requests to a lost node would hang, and occupy the connections that the live view needs to recover.
  useEffect(() => {
    if (!isLost.value) reload();
    return () => pending.current.abort();
  }, [state, isLost.value, hasQuorum.value]);

  useEffect(() => {
    if (!interval) return;
    const timer = setInterval(() => isVisible.value && !isLost.value && !state.isLoading && reload(), interval);
    return () => clearInterval(timer);
  }, [state, interval]);

  return { ...state, reload };
}

/** Delays a load, which the next keystroke then aborts. @type {() => Promise<void>} */
export const afterTyping = () => new Promise((resolve) => setTimeout(resolve, TYPING_DELAY));

/** Whether an element is in or near the viewport. @type {(element: {current: Element | null}) => boolean} */
export function useIsNear(element) {
  const [isNear, setNear] = useState(false);
  useEffect(() => {
    const options = { rootMargin: NEAR_MARGIN };
    const observer = new IntersectionObserver((changes) => setNear(Boolean(changes.at(-1)?.isIntersecting)), options);
    if (element.current) observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return isNear;
}

/**
 * Imports a module on demand. After a failed download, the page reloads as soon as the node responds.
 * @type {<T>(load: () => Promise<T>) => Resource<T>}
 */
export function useModule(load) {
  const resource = useResource((signal) => load().catch((cause) => {
    // Browsers report a failed download as a TypeError.
    if (!(cause instanceof TypeError)) throw cause;
    reloadWhenReachable(() => !signal.aborted);
    throw new Error(`a part of the dashboard could not be downloaded (${cause.message})`);
  }));
  return { ...resource, reload: async () => location.reload() };
}

/**
 * Tracks an action. `run` never rejects: a failure appears in `error`.
 * @template {unknown[]} A
 * @param {(...parameters: A) => unknown} action
 * @returns {{run: (...parameters: A) => Promise<void>, isBusy: boolean, error: string}}
 */
export function useAction(action) {
  const [state, setState] = useState({ isBusy: false, error: '' });
  /** @type {(...parameters: A) => Promise<void>} */
  const run = async (...parameters) => {
    setState({ isBusy: true, error: '' });
    try {
      await action(...parameters);
      setState({ isBusy: false, error: '' });
    } catch (error) {
      setState({ isBusy: false, error: errorText(error) });
    }
  };
  return { ...state, run };
}
