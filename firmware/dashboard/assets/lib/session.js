// This browser's session. All tabs of one address share it.

/** Sessions exist only on this port, which no workload can publish. */
export const DASHBOARD_PORT = 7443;

const TOKEN_KEY = 'bramble-token';
const NAME_KEY = 'bramble-name';
const NOTICE_KEY = 'bramble-notice';
const SIGN_OUT_TIMEOUT = 10_000;

const ENDED = 'Your session has ended. Sign in again to continue.';
const NOT_REVOKED = 'This browser is signed out, but the cluster did not confirm it. '
  + 'If Settings still lists the session, sign it out there.';

let isSigningOut = false;

export const session = {
  /** @returns {string | null} */
  get token() {
    return localStorage.getItem(TOKEN_KEY);
  },

  /** @type {(credentials: {name: string, token: string}) => void} */
  begin({ name, token }) {
    localStorage.setItem(NAME_KEY, name);
    localStorage.setItem(TOKEN_KEY, token);
  },

  /** @type {() => void} */
  clear() {
    localStorage.removeItem(TOKEN_KEY);
    localStorage.removeItem(NAME_KEY);
  },

  /** Returns to the sign-in page after the node refused the token. @type {() => void} */
  end() {
    if (!isSigningOut && session.token) forget(ENDED);
  },

  /** Why the last session ended. It is returned only once. @type {() => string | null} */
  takeNotice() {
    const notice = sessionStorage.getItem(NOTICE_KEY);
    sessionStorage.removeItem(NOTICE_KEY);
    return notice;
  },
};

/** Loads the start page and keeps the deep link. It never submits a form again. @type {() => void} */
export function reloadPage() {
  if (location.pathname === '/') location.reload();
  else location.replace(`/${location.hash}`);
}

/** @type {(notice: string) => void} */
function forget(notice) {
  session.clear();
  sessionStorage.setItem(NOTICE_KEY, notice);
  reloadPage();
}

/** Revokes the session. The browser forgets its token even if the cluster is down. @type {() => Promise<void>} */
export async function signOut() {
  isSigningOut = true;
  forget((await revoke()) ? '' : NOT_REVOKED);
}

/** Resolves to whether the token is known to be invalid now. @type {() => Promise<boolean>} */
export async function revoke() {
  const response = await fetch(`/api/bramble/accesses/${encodeURIComponent(localStorage.getItem(NAME_KEY) ?? '')}`, {
    method: 'DELETE',
    headers: { authorization: `Bearer ${session.token}` },
    signal: AbortSignal.timeout(SIGN_OUT_TIMEOUT),
  }).catch(() => null);
  return response?.ok || response?.status === 401;
}

// Another tab signed out, or the site's data was cleared.
addEventListener('storage', ({ key, newValue }) => {
  if ((key === TOKEN_KEY || key === null) && !newValue) reloadPage();
});
