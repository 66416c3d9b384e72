// Helpers shared by the dialogs of the Settings page.

import { Button, html, useState } from '../../ui.js';

/** @import {View} from '../../lib/types.js' */
/** @typedef {{onClose: () => void, onSaved: () => unknown}} EditorProps */
/** @typedef {(name: string) => {value: string, onInput: (text: string) => void}} Bind */

/**
 * A button that opens `dialog` with the remaining properties.
 * @type {(props: {dialog: unknown, kind?: string, icon?: string, children: View}) => View}
 */
export function DialogButton({ dialog, kind, icon, children, ...props }) {
  const [isOpen, setOpen] = useState(false);
  return html`
    <${Button} changes kind=${kind} icon=${icon} onClick=${() => setOpen(true)}>${children}<//>
    ${isOpen && html`<${dialog} ...${props} onClose=${() => setOpen(false)} />`}`;
}

/**
 * The values of a form, and a function that returns the properties of one field.
 * @type {(initial: Record<string, string>) => [Record<string, string>, Bind]}
 */
export function useFields(initial) {
  const [values, setValues] = useState(initial);
  /** @type {Bind} */
  const bind = (name) => ({
    value: values[name],
    onInput: (text) => setValues((previous) => ({ ...previous, [name]: text })),
  });
  return [values, bind];
}

/** The entries of a list that is separated by commas or spaces. @type {(text: string) => string[]} */
export const splitList = (text) => text.split(/[\s,]+/).filter(Boolean);

/** @type {(time: string) => string} */
export const date = (time) => new Date(time).toLocaleDateString(undefined, { dateStyle: 'medium' });
