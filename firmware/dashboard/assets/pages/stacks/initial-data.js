// Fills the mounts of a new stack before its first start.

import { del, upload, url } from '../../lib/api.js';
import { bytes, count, errorText } from '../../lib/format.js';
import { useLeaveGuard } from '../../lib/router.js';
import { Badge, Button, Checkbox, confirm, FileField, html, Notice, Progress } from '../../ui.js';
import { useLayoutEffect, useRef, useState } from '../../ui.js';

/** @import {View} from '../../lib/types.js' */
/**
 * @typedef {import('../../lib/api-types.js').DataVolume} Destination
 * @typedef {(change: number) => void} OnPending Counts the files that are chosen but not uploaded.
 * @typedef {Partial<import('../../lib/api-types.js').SuppliedData>} Supplied Empty for an earlier upload.
 */

/** @type {(destination: Destination) => string} */
const describe = ({ Mounts }) =>
  Mounts.map(({ Service, Target, Subpath }) => `${Service}:${Target}${Subpath ? ` (from ${Subpath})` : ''}`).join(', ');

/** @type {(props: {destinations: Destination[], onPending: OnPending}) => View} */
export function InitialData({ destinations, onPending }) {
  return html`<details open=${destinations.some((it) => it.State === 'supplied')}>
    <summary>Start with existing data</summary>
    <div class="column">
      <p class="muted">
        Stop the old application, and pack each directory with <code>sudo tar -czf data.tgz -C DIRECTORY .</code>
        ${' '}to keep its owners and modes. An upload stays on its node if you close this plan.
      </p>
      ${destinations.map((it) => html`<div key=${it.Volume} class="card card-body" role="group" aria-label=${it.Volume}>
        ${it.Upload
          ? html`<${MountUpload} destination=${it} onPending=${onPending} />`
          : html`<div><p class="strong">${describe(it)}</p><p class="muted">${errorText(it.Reason)}</p></div>`}
      </div>`)}
    </div>
  </details>`;
}

/** @type {(props: {destination: Destination, onPending: OnPending}) => View} */
function MountUpload({ destination, onPending }) {
  const { Volume, NodeID, Hostname, File: single, State } = destination;
  const [file, setFile] = useState(/** @type {File | null} */ (null));
  const [supplied, setSupplied] = useState(/** @type {Supplied | null} */ (State === 'supplied' ? {} : null));
  if (!file && !supplied) {
    return html`<${FileField} label=${describe(destination)} onChange=${([chosen]) => setFile(chosen)}
      hint="${single ? `The file ${single}` : 'A tar archive (plain, gzip or zstd)'}, stored on ${Hostname}." />`;
  }
  /** @type {() => Promise<boolean>} */
  const discard = () => confirm({
    title: 'Discard the uploaded data?',
    losses: [`The contents of ${Volume} on ${Hostname}`],
    action: 'Discard',
    run: () => del(url`/bramble/volumes/${Volume}`, { query: { node: NodeID } }).then(() => setSupplied(null)),
  });
  const { Files, Bytes = 0, Warnings = [] } = supplied ?? {};
  const amount = Files === undefined ? 'earlier' : `${count(Files, 'file')}, ${bytes(Bytes)}`;
  return html`
    <p class="strong">${describe(destination)}</p>
    ${file && html`<${Transfer} ...${{ destination, file, onPending }}
      onEnd=${(result) => { setSupplied(result); setFile(null); }} />`}
    ${supplied && html`<div class="row between" role="status">
      <${Badge} tone="good" label="Uploaded ${amount}" /><${Button} small onClick=${discard}>Discard<//>
    </div>`}
    ${Warnings.map((text) => html`<${Notice} tone="warning">${errorText(text)}<//>`)}`;
}

/**
 * @type {(props: {
 *   destination: Destination, file: File, onPending: OnPending, onEnd: (result: ?Supplied) => void,
 * }) => View}
 */
function Transfer({ destination, file, onPending, onEnd }) {
  const [strip, setStrip] = useState(false);
  const [{ share, error }, setState] = useState(/** @type {{share?: number, error?: unknown}} */ ({}));
  const transfer = useRef(new AbortController()).current;
  const isSending = share !== undefined;
  useLeaveGuard(isSending);
  useLayoutEffect(() => {
    onPending(1);
    return () => {
      transfer.abort();
      onPending(-1);
    };
  }, []);
  /** @type {() => Promise<void>} */
  const send = () => {
    setState({ share: 0 });
    const options = { method: 'PUT', query: { strip }, signal: transfer.signal };
    return upload(destination.Upload, file, { ...options, onProgress: (share) => setState({ share }) })
      .then((response) => response.json()).then(onEnd, (error) => setState({ error }));
  };
  // Once everything is sent, the node may store it even if the request is aborted.
  return html`
    <p>${file.name} <span class="muted">(${bytes(file.size)})</span></p>
    ${!destination.File && html`<${Checkbox} label="The archive contains the directory itself" checked=${strip}
      disabled=${isSending} onChange=${setStrip} hint="Its top directory is left out." />`}
    ${isSending && html`<${Progress} label="Keep this page open" value=${share} />`}
    ${error && html`<${Notice} tone="bad">${errorText(error)}<//>`}
    <div class="row">
      <${Button} small kind="primary" icon="upload" onClick=${send}>Upload<//>
      <${Button} small disabled=${share === 1} onClick=${() => onEnd(null)}>Clear<//>
    </div>`;
}
