// Restores and deletes entries of the trash.

import { ApiError, del, post, url } from '../../lib/api.js';
import { dateTime, errorText } from '../../lib/format.js';
import { hasStack } from '../../lib/live.js';
import { Checkbox, confirm, FormDialog, html, TextField, toast, useState } from '../../ui.js';
import { operationStarted } from '../stacks/operations.js';
import { contentsOf } from './model.js';
import { undoAdvice } from './undo.js';

/** @import {View} from '../../lib/types.js' */
/** @import {Entry} from './model.js' */

/** The options that a refusal can ask for. */
const CONSENTS = ['--partial', '--discard-passwords'];

/**
 * `onStart` receives the ID of the operation, if the restore needs one.
 * @type {(props: {entry: Entry, onStart: (id: string) => void, reload: () => unknown, onClose: () => void}) => View}
 */
export function RestoreDialog({ entry, onStart, reload, onClose }) {
  const { ID, Applications, CreatedAt, Stack, Items, Missing } = entry;
  const [isDataOnly, setDataOnly] = useState(false);
  const [isPartial, setPartial] = useState(false);
  const isRepair = entry.Cause === 'repair';
  const [target, setTarget] = useState(Items[0]?.Volume.startsWith('lost+found') ? '' : Items[0]?.Volume);
  const [discardsPasswords, setDiscardsPasswords] = useState(false);
  const [consents, setConsents] = useState(/** @type {string[]} */ ([]));
  /** Only the leader can tell which consent a restore needs. @type {(error: unknown) => never} */
  const offerConsent = (error) => {
    setConsents([...consents, ...CONSENTS.filter((option) => errorText(error).includes(option))]);
    throw error;
  };
  /** @type {() => Promise<void>} */
  const restore = async () => {
    const To = isRepair ? target?.trim() : undefined;
    const body = { DataOnly: isDataOnly, Partial: isPartial, DiscardPasswords: discardsPasswords, To };
    const { Operation, Trash, Warnings } = await post(url`/bramble/trash/${ID}/restore`, body).catch(offerConsent);
    if (Operation) {
      onStart(Operation.ID);
      operationStarted();
    } else {
      toast(`Restored.${undoAdvice(Trash)}`);
    }
    for (const warning of Warnings) toast(errorText(warning), 'warning');
    await reload();
  };
  const reinstalls = Stack && !hasStack(Stack) && !isDataOnly;
  const restarted = Items.some((item) => !item.Path) ? Applications.filter((name) => name !== Stack || hasStack(name)) : [];
  return html`<${FormDialog} title="Restore from the trash?" submit="Restore" onSubmit=${restore} onClose=${onClose}
    disabled=${(Missing.length > 0 && !isPartial) || (isRepair && !target)}>
    ${isRepair ? html`
      <p>A repair of the card has left these files, and some may be missing. A backup may be more complete.</p>
      <${TextField} mono label="Volume" value=${target} onInput=${setTarget}
        hint="These files become its whole content." />`
    : html`<p>This returns <code>${contentsOf(entry)}</code> to the state of ${dateTime(CreatedAt)}.</p>`}
    <p>Any data that it replaces goes to the trash.${reinstalls && ` This installs ${Stack} again.`}${
      restarted.length > 0 && ` This restarts ${restarted.join(', ')}.`}</p>
    ${Stack && html`<${Checkbox} label="Restore only the data" checked=${isDataOnly} onChange=${setDataOnly}
      hint="Otherwise, ${Stack} also returns to the images and settings that belong to this data." />`}
    ${Missing.length > 0 && html`<${Checkbox} label="Restore without the unreachable volumes" checked=${isPartial}
      hint="The data in ${Missing.join(', ')} may then not match the rest." onChange=${setPartial} />`}
    ${Missing.length === 0 && consents.includes('--partial') && html`<${Checkbox} label="Restore anyway (--partial)"
      hint="The other volumes keep their data, which may not match what is restored."
      checked=${isPartial} onChange=${setPartial} />`}
    ${isDataOnly && consents.includes('--discard-passwords') && html`<${Checkbox} label="Discard its passwords"
      hint="${Stack} keeps its current passwords, which may not open this data."
      checked=${discardsPasswords} onChange=${setDiscardsPasswords} />`}
  <//>`;
}

/** Tries every entry, even after a failure. @type {(entries: Entry[]) => Promise<void>} */
async function deleteAll(entries) {
  const failures = new Set();
  const warnings = new Set();
  for (const { ID } of entries) {
    try {
      for (const warning of (await del(url`/bramble/trash/${ID}`)).Warnings) warnings.add(errorText(warning));
    } catch (error) {
      // The entry has expired, or an earlier attempt has deleted it.
      const isGone = error instanceof ApiError && error.status === 404;
      if (!isGone) failures.add(errorText(error));
    }
  }
  if (warnings.size > 0) toast([...warnings].join(' '), 'warning');
  if (failures.size > 0) throw new Error([...failures].join(' '));
}

/**
 * Deletes only the entries that the dialog lists.
 * @type {(title: string, entries: Entry[], reload: () => unknown) => Promise<boolean>}
 */
export const confirmDeletion = (title, entries, reload) => confirm({
  title,
  message: 'This cannot be undone.',
  losses: entries.map((entry) => `${contentsOf(entry)}, as of ${dateTime(entry.CreatedAt)}`),
  action: 'Delete permanently',
  run: () => deleteAll(entries).finally(operationStarted).finally(reload),
});
