// Takes over the server-rendered forms of the first visit and of signing in (src/html.rs).

import { sentence } from '../lib/format.js';
import { reloadPage, session } from '../lib/session.js';

const RETRY_INTERVAL = 2000;
const REQUEST_TIMEOUT = 90_000;

/** Calls `start` once the browser has a session. @type {(start: () => unknown) => void} */
export default function signIn(start) {
  document.querySelector('.welcome')?.classList.add('ready');
  if (document.querySelector('#waiting')) reloadWhenReady();
  const form = document.querySelector('#sign-in, #first-visit');
  if (!(form instanceof HTMLFormElement)) return;
  showMessage(form, session.takeNotice() ?? '', 'neutral');
  form.password.focus();
  form.addEventListener('input', () => showMessage(form, ''));
  form.addEventListener('submit', async (event) => {
    event.preventDefault();
    if (await submit(form)) start();
  });
}

/** Resolves to whether the browser is signed in. @type {(form: HTMLFormElement) => Promise<boolean>} */
async function submit(form) {
  const button = /** @type {HTMLButtonElement} */ (form.querySelector('button'));
  const label = button.textContent;
  showMessage(form, '');
  button.disabled = true;
  button.replaceChildren(Object.assign(document.createElement('span'), { className: 'spinner' }), 'Signing in…');
  try {
    session.begin(await requestSession(form));
    return true;
  } catch (error) {
    showMessage(form, sentence(/** @type {Error} */ (error).message));
    button.disabled = false;
    button.textContent = label;
    (form.again ?? form.password).select();
    return false;
  }
}

/** @type {(form: HTMLFormElement) => Promise<{name: string, token: string}>} */
async function requestSession(form) {
  const password = form.password.value;
  let response = await send(form.again ? { password, again: form.again.value } : { password });
  if (form.again && response.status === 409) {
    // An earlier attempt may have set this password and lost its response.
    const retry = await send({ password });
    if (retry.status === 403) throw new Error('a different password has already been set: reload this page to sign in');
    if (retry.ok) response = retry;
  }
  if (response.ok) return response.json();
  const body = await response.json().catch(() => null);
  throw new Error(body?.message ?? `the node returned status ${response.status}`);
}

/** @type {(fields: Record<string, string>) => Promise<Response>} */
function send(fields) {
  const options = { method: 'POST', body: new URLSearchParams(fields), signal: AbortSignal.timeout(REQUEST_TIMEOUT) };
  return fetch('/sign-in', options).catch(() => {
    throw new Error('the node did not respond: check the connection and try again');
  });
}

/** @type {(form: HTMLFormElement, text: string, tone?: string) => void} */
function showMessage(form, text, tone = 'bad') {
  const message = /** @type {HTMLElement} */ (form.querySelector('[role=alert]'));
  Object.assign(message, { className: `notice ${tone}`, hidden: !text, textContent: text });
}

/** @type {() => void} */
function reloadWhenReady() {
  setTimeout(async () => {
    const response = await fetch('/', { method: 'HEAD' }).catch(() => null);
    if (response?.ok) reloadPage();
    else reloadWhenReady();
  }, RETRY_INTERVAL);
}
