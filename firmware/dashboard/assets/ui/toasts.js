// Short messages about the outcome of an action.

import { errorText } from '../lib/format.js';
import { useLayoutEffect, useRef } from '../vendor/hooks.mjs';
import { signal } from '../vendor/signals.mjs';
import { html, Icon, TONE_ICONS } from './html.js';

/** @import {Tone, View} from '../lib/types.js' */
/** @typedef {{text: string, tone: Tone}} Toast */

const DISPLAY_TIME = 5000;
const LIMIT = 3;
const toasts = signal(/** @type {Toast[]} */ ([]));

/** Shows a message. An error stays until it is dismissed. @type {(text: string, tone?: Tone) => void} */
export function toast(text, tone = 'good') {
  const added = { text, tone };
  toasts.value = [...toasts.peek().filter((it) => it.text !== text), added].slice(-LIMIT);
  if (tone !== 'bad') setTimeout(() => dismiss(added), DISPLAY_TIME);
}

/** @type {(toast: Toast) => void} */
function dismiss(dismissed) {
  toasts.value = toasts.value.filter((it) => it !== dismissed);
}

/** Runs an action and shows its failure. @type {(action: () => unknown) => Promise<void>} */
export async function reportingErrors(action) {
  try {
    await action();
  } catch (error) {
    toast(errorText(error), 'bad');
  }
}

/** @type {() => View} */
export function Toasts() {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  // Showing the popover again raises it above a modal dialog.
  useLayoutEffect(() => {
    if (document.querySelector('dialog[open]')) element.current?.togglePopover(false);
    element.current?.togglePopover(true);
  }, [toasts.value]);
  return html`<section class="toasts" popover="manual" aria-label="Notifications" aria-live="polite" ref=${element}>
    ${toasts.value.map((it) => html`<div key=${it.text} class="toast ${it.tone}">
      <${Icon} name=${TONE_ICONS[it.tone]} />
      <p class="grow">${it.text}</p>
      <button type="button" class="button ghost compact icon-only" aria-label="Dismiss" onClick=${() => dismiss(it)}>
        <${Icon} name="x" />
      </button>
    </div>`)}
  </section>`;
}
