// Modal dialogs, and the confirmation of destructive actions.

import { errorText } from '../lib/format.js';
import { connection } from '../lib/live.js';
import { useId, useLayoutEffect, useRef, useState } from '../vendor/hooks.mjs';
import { signal } from '../vendor/signals.mjs';
import { Button } from './buttons.js';
import { Notice } from './feedback.js';
import { Form, TextField } from './forms.js';
import { classes, html } from './html.js';
import { toast } from './toasts.js';

/** @import {View} from '../lib/types.js' */
/** @typedef {{title: string, onClose: () => void, wide?: boolean, actions?: View, children?: View}} DialogProps */
/**
 * @typedef {object} Question
 * @property {string} title
 * @property {string} action The label of the confirming button.
 * @property {View} [message]
 * @property {View[]} [losses] What the action destroys.
 * @property {boolean} [danger] True by default.
 * @property {string} [typeName] A name that the user must type first.
 * @property {() => unknown} [run] Runs while the dialog is open, which shows its failure.
 */
/** @typedef {Question & {resolve: (isConfirmed: boolean | Promise<boolean>) => void}} OpenQuestion */

const questions = signal(/** @type {OpenQuestion[]} */ ([]));

/** Open for as long as it is rendered. @type {(props: DialogProps) => View} */
export function Dialog({ title, onClose, wide, actions, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const id = useId();
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    /** @type {HTMLElement | null | undefined} */ (dialog?.querySelector('input, select, textarea'))?.focus();
    return () => dialog?.close();
  }, []);
  /** @type {(event: Event) => void} */
  const onCancel = (event) => {
    // A dismissed file picker sends this event too.
    if (event.target !== element.current) return;
    event.preventDefault();
    onClose();
  };
  return html`<dialog class=${classes(wide && 'wide')} aria-labelledby=${id} ref=${element} onCancel=${onCancel}>
    <div class="dialog-header">
      <h2 id=${id}>${title}</h2>
      <${Button} kind="ghost" small icon="x" label="Close dialog" onClick=${() => onClose()} />
    </div>
    <div class="column">
      ${connection.value === 'lost' && html`<${Notice} tone="bad">The node is not responding. Reconnecting…<//>`}
      ${children}
      ${actions && html`<div class="row form-actions">${actions}</div>`}
    </div>
  </dialog>`;
}

/**
 * Closes once `onSubmit` succeeds, unless that returns false. If the user closes it earlier, a failure becomes a toast.
 * @type {(props: DialogProps & import('./forms.js').FormProps) => View}
 */
export function FormDialog({ title, onClose, wide, onSubmit, ...form }) {
  const [isRunning, setRunning] = useState(false);
  const isOpen = useRef(true);
  useLayoutEffect(() => () => {
    isOpen.current = false;
  }, []);
  /** @type {() => Promise<void>} */
  const submit = async () => {
    setRunning(true);
    try {
      if ((await onSubmit()) !== false && isOpen.current) onClose();
    } catch (error) {
      if (isOpen.current) throw error;
      if (!(error instanceof DOMException && error.name === 'AbortError')) toast(errorText(error), 'bad');
    } finally {
      setRunning(false);
    }
  };
  const cancel = html`<${Button} onClick=${() => onClose()}>${isRunning ? 'Close' : 'Cancel'}<//>`;
  return html`<${Dialog} ...${{ title, onClose, wide }}>
    <${Form} ...${form} onSubmit=${submit} cancel=${cancel} />
  <//>`;
}

/** Resolves to whether the user confirmed and `run` succeeded. @type {(question: Question) => Promise<boolean>} */
export function confirm(question) {
  return new Promise((resolve) => {
    questions.value = [...questions.peek(), { ...question, resolve }];
  });
}

/** @type {(props: {question: OpenQuestion}) => View} */
function Confirmation({ question }) {
  const { title, action, message, losses = [], danger = true, typeName = '', run, resolve } = question;
  const [typed, setTyped] = useState('');
  const outcome = useRef(Promise.resolve(false));
  /** @type {() => Promise<void>} */
  const submit = async () => {
    const running = Promise.resolve(run?.());
    outcome.current = running.then(() => true, () => false);
    await running;
  };
  /** @type {() => void} */
  const close = () => {
    questions.value = questions.value.filter((it) => it !== question);
    resolve(outcome.current);
  };
  // The browser's Back button must not leave the dialog open over another page.
  useLayoutEffect(() => {
    addEventListener('popstate', close);
    return () => removeEventListener('popstate', close);
  }, []);
  return html`<${FormDialog} title=${title} submit=${action} danger=${danger} disabled=${typed.trim() !== typeName}
    onSubmit=${submit} onClose=${close}>
    ${message && html`<div>${message}</div>`}
    ${losses.length > 0 && html`<div class="notice bad">
      <p class="strong">What will be lost</p>
      <ul>${losses.map((loss) => html`<li>${loss}</li>`)}</ul>
    </div>`}
    ${typeName && html`<${TextField} label="Type ${typeName} to confirm" value=${typed} onInput=${setTyped} />`}
  <//>`;
}

/** @type {() => View} */
export const Confirmations = () => questions.value.map((it) => html`<${Confirmation} key=${it} question=${it} />`);
