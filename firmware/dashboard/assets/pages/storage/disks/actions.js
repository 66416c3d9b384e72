// Erases, checks and removes disks, and moves a node's data.

import { del, post, url } from '../../../lib/api.js';
import { Checkbox, confirm, FormDialog, html, Notice, Progress, SelectField, toast, useState } from '../../../ui.js';
import { describeDevice, isWritableExt4 } from './model.js';

/** @import {View} from '../../../lib/types.js' */
/** @import {Device, Disk, DiskDialogProps, DiskList, NodeDisks} from './model.js' */

/** @type {(node: string, verb: string, body: object) => Promise<any>} */
const send = (node, verb, body) => post(url`/bramble/node-disks/${verb}`, body, { query: { node } });

/**
 * Resolves to the new partition. The node refuses if the disk is no longer the one that the dialog showed.
 * @type {(node: NodeDisks, disk: Device) => Promise<Device | undefined>}
 */
export async function erase({ Node, Devices }, disk) {
  const name = `${Node}/${disk.Name}`;
  const parts = Devices.filter((it) => it.Parent === disk.Name).map((it) => `${it.Name}: ${describeDevice(it)}`);
  let created;
  await confirm({
    title: `Erase ${name}?`,
    message: 'The disk gets one empty ext4 partition. This cannot be undone.',
    losses: [`Everything on ${name}: ${describeDevice(disk)}`, ...parts],
    typeName: name,
    action: 'Erase disk',
    run: async () => {
      created = await send(Node, 'erase', { Device: disk.Name, Identity: disk.Identity });
      toast(`Erased ${name}`);
    },
  });
  return created;
}

/** @type {(disk: Disk) => Promise<unknown>} */
export const remove = ({ Name, Path }) => confirm({
  title: `Remove ${Name}?`,
  message: `It is unmounted, and its files are kept. Backups to ${Path} fail from then on.`,
  action: 'Remove',
  run: () => del(url`/bramble/disks/${Name}`),
});

/** @type {(props: DiskDialogProps & {disk: Disk}) => View} */
export function CheckDialog({ disk: { Name, Node, Services }, reload, onClose }) {
  const [repairs, setRepairs] = useState(false);
  const [isRunning, setRunning] = useState(false);
  /** @type {() => Promise<void>} */
  const check = async () => {
    setRunning(true);
    await send(Node, 'check', { Name, Repair: repairs }).finally(() => {
      setRunning(false);
      reload();
    });
    toast(`The file system of ${Name} is consistent`);
  };
  return html`<${FormDialog} title="Check ${Name}" submit=${repairs ? 'Check and repair' : 'Check'} danger=${repairs}
    onSubmit=${check} onClose=${onClose}>
    <p>This unmounts the disk, checks all of it and makes safe repairs. A large disk can take several hours.</p>
    ${Services.length > 0 && html`<${Notice} tone="warning">These must be stopped: ${Services.join(', ')}.<//>`}
    <${Checkbox} label="Also make repairs that can lose files" hint="Damaged files may move to lost+found."
      checked=${repairs} disabled=${isRunning} onChange=${setRepairs} />
    ${isRunning && html`<${Progress} label="Checking. It continues if you close this dialog." />`}
  <//>`;
}

/**
 * Where a node's data can go. An empty value is the boot disk.
 * @type {(node: NodeDisks, list: DiskList) => {value: string, label: string}[]}
 */
export function destinations({ Node, Data }, { Disks }) {
  const own = Disks.filter((it) => it.Node === Node && it.State === 'mounted' && isWritableExt4(it));
  const others = own.filter((it) => it.Source !== Data?.Uuid).map(({ Name }) => ({ value: Name, label: Name }));
  return Data?.Uuid ? [...others, { value: '', label: 'The boot disk' }] : others;
}

/** @type {(props: DiskDialogProps & {node: NodeDisks}) => View} */
export function MoveDataDialog({ node, list, reload, onClose }) {
  const [options] = useState(destinations(node, list));
  const [to, setTo] = useState(options[0].value);
  /** @type {() => Promise<void>} */
  const move = async () => {
    await send(node.Node, 'data', { To: to });
    toast(`Rebooting ${node.Node} to move its data`, 'busy');
    reload();
  };
  return html`<${FormDialog} title="Move the data of ${node.Node}" submit="Reboot and move" danger onSubmit=${move}
    onClose=${onClose}>
    <p>This moves its volumes, replicas, bind directories, images and standalone containers.</p>
    <${SelectField} label="Move to" value=${to} options=${options} onChange=${setTo} />
    <${Notice} tone="warning" title="${node.Node} reboots, and is offline while it copies">
      Allow about a minute for each gigabyte. If the move fails, the data stays where it is and this page says why.
    <//>
  <//>`;
}

/** @type {(node: NodeDisks) => Promise<unknown>} */
export const abandonData = ({ Node }) => confirm({
  title: `Give up the data of ${Node}?`,
  message: 'The node reboots and starts empty on its boot disk. Replicated volumes get a new copy, and the others '
    + 'wait for a restore. If the disk still works, plug it in instead.',
  losses: [`All volumes, bind directories, images and standalone containers on the missing disk of ${Node}`],
  typeName: Node,
  action: 'Give up data',
  run: () => send(Node, 'data', { Abandon: true }),
});
