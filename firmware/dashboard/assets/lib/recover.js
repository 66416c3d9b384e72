// Browsers remember a failed import until the document is loaded again.

const RELOADED_KEY = 'bramble-reloaded';
const RELOAD_INTERVAL = 15_000;
const RETRY_DELAY = 1000;
const PROBE_TIMEOUT = 4000;

/**
 * Reloads once the node responds, if that is still wanted. A file that keeps failing causes no tight loop.
 * @type {(isWanted?: () => boolean) => Promise<void>}
 */
export async function reloadWhenReachable(isWanted = () => true) {
  while (isWanted()) {
    await new Promise((resolve) => setTimeout(resolve, RETRY_DELAY));
    if (Math.abs(Date.now() - Number(sessionStorage.getItem(RELOADED_KEY))) < RELOAD_INTERVAL) continue;
    const probe = fetch('/main.js', { method: 'HEAD', signal: AbortSignal.timeout(PROBE_TIMEOUT) });
    if ((await probe.catch(() => null))?.ok && isWanted()) {
      sessionStorage.setItem(RELOADED_KEY, String(Date.now()));
      location.reload();
      return;
    }
  }
}
