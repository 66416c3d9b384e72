// The volumes that wait for a restore, on the Storage page and in the guide that replaces a node.

import { Badge, Button, html, Menu, Notice, Resource, Table, useEffect } from '../../ui.js';
import { Operations, useOperations } from '../stacks/operations.js';
import { useControls, volumeActions } from './actions.js';
import { BackupAge, Users } from './cells.js';
import { displayName, statusOf, useStorage, volumeKey } from './model.js';
import { restoreAll } from './restore.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {import('./model.js').Volume} Volume
 * @typedef {import('./actions.js').Controls} Controls
 */

/** @type {(props: {volumes: Volume[], controls: Controls}) => View} */
export function RestoreAllButton({ volumes, controls }) {
  // A surviving copy of a replicated volume is usually newer than its backup.
  const restorable = volumes.filter((volume) =>
    (volume.LatestBackup || volume.RestoreRefusal) && !volumeActions(volume, controls).promote);
  return restorable.length > 1 && html`<div>
    <${Button} changes kind="primary" onClick=${() => restoreAll(restorable).finally(controls.reload)}>Restore all<//>
  </div>`;
}

/** @type {(props: {volumes: Volume[], controls: Controls}) => View} */
export function LostTable({ volumes, controls }) {
  /** @type {(volume: Volume) => View} */
  const buttons = (volume) => {
    const { restore, offsite, promote, discard } = volumeActions(volume, controls);
    return html`<div class="row">
      ${[promote, restore].map((item) => item
        && html`<${Button} changes small onClick=${item.onSelect}>${item.label}<//>`)}
      <${Menu} label="More ways to recover ${volume.Name}" items=${[offsite, discard]} />
    </div>`;
  };
  const columns = [
    { title: 'Volume', cell: (volume) => html`<span class="strong">${displayName(volume)}</span>` },
    { title: 'State', cell: (volume) => html`<${Badge} ...${statusOf(volume.Status)} />` },
    { title: 'Node', cell: (volume) => volume.Hostname },
    { title: 'Needed by', cell: (volume) => html`<${Users} names=${volume.Services} />` },
    { title: 'Last backup', cell: (volume) => html`<${BackupAge} volume=${volume} />` },
    { title: 'Actions', actions: true, cell: buttons },
  ];
  return html`<${Table} label="Unavailable volumes" rows=${volumes} rowKey=${volumeKey} columns=${columns} />`;
}

/** The restores that are running or have failed. @type {(props: {onEnd: () => unknown}) => View} */
export function Restores({ onEnd }) {
  const restores = useOperations(({ Volumes }) => Volumes.length > 0, onEnd);
  return html`<${Operations} operations=${restores?.filter(({ State }) => State !== 'succeeded')} />`;
}

/**
 * Lists and recovers the unavailable volumes of one node. `onChange` receives how many remain.
 * @type {(props: {nodeId: string, onChange?: (remaining: number) => void}) => View}
 */
export function LostVolumes({ nodeId, onChange }) {
  const resource = useStorage();
  const storage = resource.data ?? { Volumes: [], Backups: [], Warnings: [] };
  const [controls, dialog] = useControls(storage, resource.reload);
  const volumes = storage.Volumes.filter((volume) => volume.NodeID === nodeId && volume.NeedsRestore);
  useEffect(() => {
    if (resource.data) onChange?.(volumes.length);
  }, [resource.data]);
  return html`
    <${Restores} onEnd=${resource.reload} />
    <${Resource} of=${resource}>${() => volumes.length === 0
      ? html`<p class="muted">No volume of this node waits for a restore.</p>`
      : html`
        ${storage.Warnings.map((warning) => html`<${Notice} tone="warning">${warning}<//>`)}
        <${LostTable} volumes=${volumes} controls=${controls} />
        <${RestoreAllButton} volumes=${volumes} controls=${controls} />`}
    <//>
    ${dialog}`;
}
