// Writes an OS update to the inactive slots of nodes, from a file or from the offered download.

import { mayChange } from '../../lib/access.js';
import { jsonLines, request, upload, url } from '../../lib/api.js';
import { count } from '../../lib/format.js';
import { useLeaveGuard } from '../../lib/router.js';
import { Button, Card, FileField, Form, html, Notice, Progress, toast, useEffect, useRef, useState } from '../../ui.js';

/** @import {Node, View} from '../../lib/types.js' */

const HEADER_BYTES = 8 * 1024;

/** @param {Response} response @returns {Promise<string>} The staged version. */
async function readOutcome(response) {
  for await (const { staged, failed } of jsonLines(response)) {
    if (failed) throw new Error(failed);
    if (staged) return staged.version;
  }
  throw new Error('the node ended the update without a result');
}

/**
 * @param {Node} node @param {File | undefined} file @param {AbortSignal} signal
 * @param {(progress: {label: string, value?: number}) => void} show @returns {Promise<string>} The staged version.
 */
async function stage(node, file, signal, show) {
  if (!file) {
    show({ label: `Downloading to ${node.name}` });
    return readOutcome(await request(url`/bramble/os/offers/${node.id}/stage`, { method: 'POST', signal }));
  }
  let sent = 0;
  /** @param {number} value @returns {void} */
  const onProgress = (value) => {
    sent = value;
    show(value < 1 ? { label: `Writing to ${node.name}`, value } : { label: `Verifying on ${node.name}` });
  };
  onProgress(0);
  const path = url`/bramble/os?node=${node.id}`;
  try {
    return await readOutcome(await upload(path, file, { signal, onProgress }));
  } catch (error) {
    if (error.status !== 503 && (error.status !== 0 || sent === 1)) throw error;
    // A browser or a forwarding node can lose a refusal during the upload. The signed header alone gets the same one.
    return readOutcome(await upload(path, file.slice(0, HEADER_BYTES), { signal }));
  }
}

/**
 * @param {{nodes: Node[], offers: object, onChange: () => void, onBusy: (isBusy: boolean) => void}} props
 * @returns {View}
 */
export function Staging({ nodes, offers, onChange, onBusy }) {
  const [file, setFile] = useState(/** @type {File | undefined} */ (undefined));
  const [progress, setProgress] = useState(/** @type {object | null} */ (null));
  const controller = useRef(new AbortController());
  useLeaveGuard(progress !== null);
  useEffect(() => () => controller.current.abort(), []);
  const offered = nodes.filter((node) => offers[node.id]);
  const [targets, version] = [file ? nodes : offered, offers[offered[0]?.id]];
  /** @returns {Promise<void>} */
  const stageAll = async () => {
    controller.current = new AbortController();
    const { signal } = controller.current;
    let reloaded;
    for (const node of targets) {
      onBusy(true);
      try {
        toast(`Staged ${await stage(node, file, signal, setProgress)} on ${node.name}.`);
      } catch (error) {
        if (signal.aborted) return;
        throw new Error(`failed to stage the update on ${node.name}: ${error.message}`);
      } finally {
        setProgress(null);
        onBusy(false);
        reloaded = onChange();
      }
    }
    // The form stays busy while its offers are stale, because another click would overwrite a staged update.
    await reloaded;
  };
  return html`<${Card} title="Stage an update"
    description="Each selected node verifies the update and writes it to its spare slot. Nothing reboots yet.">
    <${Form} submit=${version && !file ? `Download and stage ${version}` : 'Upload and stage'} onSubmit=${stageAll}
      disabled=${targets.length === 0 || !mayChange()}>
      ${version && html`<${Notice} title=${`Version ${version} is available for ${count(offered.length, 'node')}`} />`}
      <${FileField} label="Update file" accept=".bup" hint="A signed .bup file for these boards."
        disabled=${progress !== null} onChange=${([chosen]) => setFile(chosen)} />
      ${progress && html`<div class="row">
        <div class="grow"><${Progress} ...${progress} /></div>
        ${file && html`<${Button} small onClick=${() => controller.current.abort()}>Cancel upload<//>`}
      </div>`}
    <//>
  <//>`;
}
