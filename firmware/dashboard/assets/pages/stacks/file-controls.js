// The editor's dialogs and buttons for files and settings.

import { Button, Card, Checkbox, confirm, FormDialog, html, TextField, useRef, useState } from '../../ui.js';
import { changeFile, isInside, parsePath, setMerged, writeFile } from './draft.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('./draft.js').Draft} Draft
 * @typedef {{draft: Draft, onChange: (draft: Draft, shown?: string) => void}} DraftProps
 */

/**
 * With `path`, one file is chosen and gets that path.
 * @param {{label: string, isDirectory?: boolean, path?: string,
 *   onUpload: (uploads: import('./uploads.js').Upload[], keepsPaths: boolean) => void}} props
 * @returns {View}
 */
export function UploadButton({ label, isDirectory = false, path, onUpload }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  /** @type {() => void} */
  const take = () => {
    if (!input.current?.files?.length) return;
    const files = [...input.current.files];
    input.current.value = '';
    onUpload(files.map((file) => ({ path: path ?? (file.webkitRelativePath || file.name), file })), Boolean(path));
  };
  return html`
    <${Button} small icon="upload" onClick=${() => input.current?.click()}>${label}<//>
    <input type="file" hidden ref=${input} multiple=${!path} webkitdirectory=${isDirectory} onChange=${take} />`;
}

/**
 * Creates a file, or changes the path and mode of `file`.
 * @param {DraftProps & {file?: import('./draft.js').StackFile, onClose: () => void}} props
 * @returns {View}
 */
export function FileDialog({ draft, file, onChange, onClose }) {
  const [typed, setTyped] = useState(file?.path ?? '');
  const [mode, setMode] = useState(file?.mode ?? '');
  const [isMerged, setIsMerged] = useState(draft.composeFiles.includes(typed));
  /** @type {() => Promise<void>} */
  const save = async () => {
    const path = parsePath(draft, typed, file?.path);
    if (!/^([0-7]{3,4})?$/.test(mode.trim())) throw new Error('Enter the mode as an octal number, such as 600.');
    const existing = file ? draft : writeFile(draft, path, new Uint8Array());
    const next = changeFile(existing, file?.path ?? path, { path, mode: mode.trim() });
    onChange(file || isMerged ? setMerged(next, path, isMerged) : next, path);
  };
  return html`<${FormDialog} title=${file ? 'Path and mode' : 'New file'} submit=${file ? 'Save' : 'Add file'}
    onSubmit=${save} onClose=${onClose}>
    <${TextField} label="Path" mono required autocapitalize="none" value=${typed} onInput=${setTyped}
      hint="Relative to the Compose file, such as config/site.conf." />
    <${TextField} label="Mode" mono inputmode="numeric" value=${mode} onInput=${setMode}
      hint="Octal permissions. The default is 644, or 755 for a script." />
    ${(isMerged || /\.ya?ml$/i.test(typed)) && html`<${Checkbox} label="Merge into the Compose file"
      checked=${isMerged} onChange=${setIsMerged} hint="For override files, not for an application's own YAML." />`}
  <//>`;
}

/**
 * The variables and profiles that the CLI passed.
 * @param {DraftProps} props
 * @returns {View}
 */
export function CommandLineSettings({ draft, onChange }) {
  const [profiles, setProfiles] = useState(draft.profiles.join(', '));
  const [hasProfiles] = useState(draft.profiles.length > 0);
  const variables = Object.entries(draft.environment);
  if (variables.length === 0 && !hasProfiles) return null;
  /** @type {(entries: string[][]) => void} */
  const setVariables = (entries) => onChange({ ...draft, environment: Object.fromEntries(entries) });
  /** @type {(text: string) => void} */
  const editProfiles = (text) => {
    setProfiles(text);
    onChange({ ...draft, profiles: text.split(/[\s,]+/).filter(Boolean) });
  };
  return html`<${Card} title="Set on the command line" description="These values take precedence over .env.">
    <div class="column">
      ${variables.map(([name, value]) => html`<div class="stack-variable" key=${name}>
        <${TextField} label=${name} mono multiline=${value.includes('\n')} value=${value}
          onInput=${(text) => setVariables([...variables, [name, text]])} />
        <${Button} kind="ghost" icon="x" label=${`Unset ${name}`}
          onClick=${() => setVariables(variables.filter(([other]) => other !== name))} />
      </div>`)}
      ${hasProfiles && html`<${TextField} label="Profiles" value=${profiles} onInput=${editProfiles} />`}
    </div>
  <//>`;
}

/**
 * @param {DraftProps} props
 * @returns {View}
 */
export function OmittedPaths({ draft, onChange }) {
  if (draft.omitted.length === 0) return null;
  /** @type {(path: string) => Promise<void>} */
  const replace = async (path) => {
    const losses = [`Files in ${path} that are not in the editor, unless they are in a writable volume`];
    if (!(await confirm({ title: `Replace ${path} at the next deployment?`, losses, action: 'Replace' }))) return;
    onChange({ ...draft, omitted: draft.omitted.filter((other) => other !== path) });
  };
  const description = 'These paths were too large to store, or have symbolic links. They keep their deployed content. '
    + 'To change a directory, upload all of it and choose Replace.';
  return html`<${Card} title="Kept as deployed" description=${description}>
    <div class="column">${draft.omitted.map((path) => html`<div class="row between" key=${path}>
      <span class="mono">${path === '.' ? './' : path}</span>
      <${Button} small disabled=${!draft.files.some((file) => isInside(file.path, path))}
        onClick=${() => replace(path)}>Replace<//>
    </div>`)}</div>
  <//>`;
}
