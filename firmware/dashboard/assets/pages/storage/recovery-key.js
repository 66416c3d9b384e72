// Creates or asks for the recovery key, which encrypts cluster backups and off-site backups.

import { post, request, saveFile } from '../../lib/api.js';
import {
  Button, Checkbox, Code, FileField, html, Resource, SelectField, TextField, useResource, useState,
} from '../../ui.js';

/** @typedef {import('../../lib/types.js').View} View */

const KEY_FILE_BYTES = 64 * 1024;
const KEY_ORIGINS = [
  { value: 'new', label: 'A new recovery key' },
  { value: 'own', label: 'A recovery key that I already have' },
];

/**
 * The node finds the key in a text or file, and detects typing errors.
 * @type {(key: string | File) => Promise<string>}
 */
export async function checkedKey(key) {
  const file = new Blob([key]).slice(0, KEY_FILE_BYTES);
  const response = await request('/bramble/cluster/recovery-key/check', { method: 'POST', file });
  return response.json();
}

/** @type {(props: {value: string | File, onChange: (key: string | File) => void}) => View} */
export function KeyFields({ value, onChange }) {
  return html`
    <${TextField} label="Recovery key" mono autocomplete="off" spellcheck=${false}
      value=${typeof value === 'string' ? value : ''} onInput=${onChange} />
    <${FileField} label="Or its file" onChange=${([file]) => onChange(file ?? '')} />`;
}

/**
 * Passes the key on only after the user has confirmed saving it.
 * @type {(props: {value: string, onChange: (key: string) => void}) => View}
 */
function NewKey({ value, onChange }) {
  // The resource reloads after a lost connection, which must not replace a key that is already saved.
  const [generated] = useState({ key: '' });
  const resource = useResource(async () => {
    generated.key ||= await post('/bramble/cluster/recovery-key');
    return generated.key;
  }, []);
  return html`<${Resource} of=${resource}>${(key) => html`
    <${Code} text=${key} />
    <div><${Button} icon="key-round" onClick=${() => saveFile(`${key}\n`, 'recovery-key.txt')}>Save as file<//></div>
    <${Checkbox} label="I have saved this key outside the cluster" checked=${value === key}
      hint="It is shown only now. The backup cannot be opened without it, and with it anyone can read your secrets."
      onChange=${(isSaved) => onChange(isSaved ? key : '')} />`}
  <//>`;
}

/**
 * @type {(props: {
 *   initial?: 'new' | 'own', hint?: string, value: string | File, onChange: (key: string | File) => void,
 * }) => View}
 */
export function KeyChoice({ initial = 'new', hint, value, onChange }) {
  const [origin, setOrigin] = useState(initial);
  return html`
    <${SelectField} label="Encrypt with" hint=${hint} value=${origin} options=${KEY_ORIGINS} onChange=${(chosen) => {
      setOrigin(chosen);
      onChange('');
    }} />
    <${origin === 'new' ? NewKey : KeyFields} value=${value} onChange=${onChange} />`;
}
