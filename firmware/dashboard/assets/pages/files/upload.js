// Uploads files into a directory, one after the other.

import { upload } from '../../lib/api.js';
import { bytes, count, errorText } from '../../lib/format.js';
import { useLeaveGuard } from '../../lib/router.js';
import { Button, Dialog, ErrorState, html, Progress, toast, useEffect, useState } from '../../ui.js';
import { childOf, endpoint, isConflict, list } from './place.js';

/** @import {View} from '../../lib/types.js' */
/** @import {Place} from './place.js' */

/**
 * Resolves to false if the file exists and may not be replaced.
 * @type {(place: Place, file: File, overwrite: boolean,
 *   transfer: {signal: AbortSignal, onProgress: (share: number) => void}) => Promise<boolean>}
 */
async function uploadOne(place, file, overwrite, transfer) {
  // A browser sends the whole file before it reads a refusal. The upload reports any other error of this lookup.
  const lookup = { query: { limit: 1 }, signal: transfer.signal };
  if (!overwrite && (await list(place, lookup).catch(() => null))) return false;
  const [path, options] = endpoint(place, '/content', { method: 'PUT', query: { overwrite } });
  try {
    const { Trash, Warnings } = await (await upload(path, file, { ...options, ...transfer })).json();
    // Equal messages are shown once, however many files are replaced.
    if (Trash) toast('To get a replaced file back, restore it under Storage, Trash.');
    for (const warning of Warnings) toast(errorText(warning), 'warning');
    return true;
  } catch (error) {
    if (overwrite || !isConflict(error)) throw error;
    return false;
  }
}

/** @type {(props: {place: Place, files: File[], reload: () => unknown, onClose: () => void}) => View} */
export function UploadDialog({ place, files, reload, onClose }) {
  const [step, setStep] = useState({ index: 0, sent: 0, overwrite: false, forAll: '' });
  const [state, setState] = useState(/** @type {{share?: number, exists?: boolean, error?: unknown}} */ ({}));
  const { index, sent, forAll } = step;
  const file = files[index];
  const path = file.webkitRelativePath || file.name;
  useLeaveGuard(true);
  /** @type {(total?: number) => void} */
  const finish = (total = sent) => {
    if (total > 0) toast(`Uploaded ${count(total, 'file')}.`);
    onClose();
    reload();
  };
  /** @type {(total: number, rule?: string) => void} */
  const advance = (total, rule = forAll) => (index + 1 < files.length
    ? setStep({ index: index + 1, sent: total, overwrite: rule === 'replace', forAll: rule })
    : finish(total));
  useEffect(() => {
    const transfer = new AbortController();
    setState({ share: 0 });
    const options = { signal: transfer.signal, onProgress: (share) => setState({ share }) };
    uploadOne(childOf(place, path), file, step.overwrite, options).then(
      (isSent) => (isSent || forAll === 'skip' ? advance(sent + Number(isSent)) : setState({ exists: true })),
      (error) => setState({ error }),
    );
    return () => transfer.abort();
  }, [step]);
  const { share = 0, exists, error } = state;
  /** @type {(label: string, rule: string) => View} */
  const replace = (label, rule) =>
    html`<${Button} kind="danger" onClick=${() => setStep({ ...step, overwrite: true, forAll: rule })}>${label}<//>`;
  const hasMore = index + 1 < files.length;
  const actions = html`
    <${Button} onClick=${() => finish()}>Cancel<//>
    ${hasMore && (exists || error) && html`<${Button} onClick=${() => advance(sent)}>Skip<//>`}
    ${hasMore && exists && html`<${Button} onClick=${() => advance(sent, 'skip')}>Skip all existing<//>`}
    ${exists && [replace('Replace', ''), hasMore && replace('Replace all', 'replace')]}`;
  return html`<${Dialog} title="Upload ${index + 1} of ${files.length}" actions=${actions} onClose=${() => finish()}>
    <p class="strong">${path}</p>
    ${exists && html`<p role="alert">This file already exists. If you replace it, it goes to the trash.</p>`}
    ${error && html`<${ErrorState} title="The upload failed" error=${error} onRetry=${() => setStep({ ...step })} />`}
    ${!exists && !error && html`<${Progress} label="Keep this page open" value=${share}
      detail="${bytes(share * file.size)} of ${bytes(file.size)}" />`}
  <//>`;
}
