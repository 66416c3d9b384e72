// Forms and their fields. Other properties of a field become attributes of its control.

import { useAction } from '../lib/hooks.js';
import { useId } from '../vendor/hooks.mjs';
import { Button } from './buttons.js';
import { Notice } from './feedback.js';
import { classes, html, Icon } from './html.js';

/** @import {View} from '../lib/types.js' */
/** @typedef {{label: View, hint?: View, error?: string, inline?: boolean}} FieldProps */
/**
 * @typedef {{submit: string, onSubmit: () => unknown, danger?: boolean, disabled?: boolean, children?: View}} FormProps
 */

/** @type {(props: FieldProps & {control?: string, type?: string}) => View} */
function Field({ control = 'input', label, hint, error, inline, ...attributes }) {
  const id = useId();
  const note = error || hint;
  return html`<div class=${classes('field', inline && 'inline', attributes.type === 'checkbox' && 'checkbox')}>
    <label for=${id}>${label}</label>
    <${control} id=${id} aria-invalid=${Boolean(error)} aria-describedby=${note ? `${id}-note` : undefined}
      ...${attributes} />
    ${note && html`<p id="${id}-note" class=${classes('hint', error && 'text-bad')}>${note}</p>`}
  </div>`;
}

/** @type {(props: FieldProps & {onInput?: (text: string) => void, multiline?: boolean, mono?: boolean}) => View} */
export function TextField({ onInput, multiline, mono, ...field }) {
  return html`<${Field} control=${multiline ? 'textarea' : 'input'} class=${classes(mono && 'mono')}
    autocapitalize="off" autocomplete="off" spellcheck=${false}
    onInput=${(event) => onInput?.(event.currentTarget.value)} ...${field} />`;
}

/**
 * @type {(props: FieldProps & {
 *   onChange: (value: string) => void, options: {value: string, label: string, disabled?: boolean}[],
 * }) => View}
 */
export function SelectField({ onChange, options, ...field }) {
  return html`<${Field} control="select" onChange=${(event) => onChange(event.currentTarget.value)} ...${field}>
    ${options.map((it) => html`<option key=${it.value} value=${it.value} disabled=${it.disabled}>${it.label}</option>`)}
  <//>`;
}

/** @type {(props: FieldProps & {checked: boolean, onChange: (checked: boolean) => void}) => View} */
export const Checkbox = ({ onChange, ...field }) =>
  html`<${Field} type="checkbox" onChange=${(event) => onChange(event.currentTarget.checked)} ...${field} />`;

/** @type {(props: FieldProps & {onChange: (files: File[]) => void}) => View} */
export const FileField = ({ onChange, ...field }) =>
  html`<${Field} type="file" onChange=${(event) => onChange([...event.currentTarget.files])} ...${field} />`;

/** @type {(props: {label: string, value: string, onInput: (text: string) => void}) => View} */
export function SearchField({ label, value, onInput }) {
  return html`<div class="search">
    <${Icon} name="search" />
    <input type="search" aria-label=${label} placeholder=${label} value=${value} autocapitalize="off"
      onInput=${(event) => onInput(event.currentTarget.value)} />
  </div>`;
}

/** Shows a failure of `onSubmit` and keeps the input. @type {(props: FormProps & {cancel?: View}) => View} */
export function Form({ submit, onSubmit, danger, disabled, cancel, children }) {
  const { run, isBusy, error } = useAction(onSubmit);
  /** @type {(event: SubmitEvent) => void} */
  const send = (event) => {
    event.preventDefault();
    event.stopPropagation();
    if (!isBusy && !disabled) run();
  };
  return html`<form class="column" onSubmit=${send}>
    ${children}
    ${error && html`<${Notice} tone="bad">${error}<//>`}
    <div class="row form-actions">
      ${cancel}
      <${Button} type="submit" kind=${danger ? 'danger' : 'primary'} busy=${isBusy} disabled=${disabled}>${submit}<//>
    </div>
  </form>`;
}
