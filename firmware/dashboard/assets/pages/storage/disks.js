// Adopted disks, network shares, other connected disks, and where each node keeps its data.

import { bytes, capitalize, errorText } from '../../lib/format.js';
import { nodes } from '../../lib/live.js';
import { Badge, Button, Card, Empty, html, Menu, Notice, Resource, Table, Tag, useState } from '../../ui.js';
import { Users } from './cells.js';
import { abandonData, CheckDialog, destinations, erase, MoveDataDialog, remove } from './disks/actions.js';
import { AdoptDialog, ShareDialog } from './disks/add.js';
import { describeDevice, diskStatus, holdsData, isWritableExt4, useDisks } from './disks/model.js';

/** @import {View} from '../../lib/types.js' */
/** @import {Device, Disk, DiskList, NodeDisks} from './disks/model.js' */
/**
 * @typedef {{list: DiskList, reload: () => Promise<void>, open: (dialog: Function, props?: object) => void}} Controls
 */

/** @type {(props: Controls) => View} */
function DiskTable({ list, reload, open }) {
  /** @type {(disk: Disk) => View} */
  const name = (disk) => html`<span class="row">
    <span class="strong">${disk.Name}</span>
    ${disk.ReadOnly && html`<${Tag}>Read-only<//>`}${holdsData(disk, list) && html`<${Tag}>Node data<//>`}
  </span>`;
  /** @type {(disk: Disk) => View} */
  const menu = (disk) => html`<${Menu} label="Actions for ${disk.Name}" items=${[
    !disk.Node && { label: 'Change', icon: 'pencil', onSelect: () => open(ShareDialog, { disk }) },
    isWritableExt4(disk) && { label: 'Check', icon: 'search', onSelect: () => open(CheckDialog, { disk }) },
    { label: 'Remove', icon: 'trash-2', danger: true, onSelect: () => remove(disk).then(reload) },
  ]} />`;
  const columns = [
    { title: 'Name', cell: name },
    { title: 'State', cell: (disk) => html`<${Badge} ...${diskStatus(disk)} />` },
    { title: 'Path', cell: (disk) => html`<span class="mono">${disk.Path}</span>` },
    { title: 'On', cell: (disk) => disk.Node || html`<span class="mono">${disk.Source}</span>` },
    { title: 'Type', wide: true, cell: (disk) => disk.FileSystem.replace('cifs', 'smb') },
    { title: 'Used by', cell: (disk) => html`<${Users} names=${disk.Services} none="No service" />` },
    { title: 'Free', align: 'end', cell: ({ Size, Free }) => (Size > 0 ? `${bytes(Free)} of ${bytes(Size)}` : '–') },
    { title: 'Actions', actions: true, cell: menu },
  ];
  const empty = html`<${Empty} icon="hard-drive" title="No disks or shares yet">
    Adopt a connected disk, or add a share of your NAS.
  <//>`;
  return html`
    ${list.Disks.filter((it) => it.Message).map((disk) => html`<${Notice} key=${disk.Name} title=${disk.Name}
      tone=${diskStatus(disk).tone}>${errorText(disk.Message)}<//>`)}
    <${Table} label="Disks and shares" rows=${list.Disks} rowKey=${(it) => it.Name} columns=${columns}
      empty=${empty} />`;
}

/** @type {(props: Controls) => View} */
function DeviceTable({ list, reload, open }) {
  /** @typedef {{node: NodeDisks, device: Device, name: string, adopted?: Disk}} Row */
  const rows = list.Nodes.flatMap((node) => node.Devices.map((device) => {
    const adopted = list.Disks.find((it) => it.Source === device.Uuid);
    return { node, device, adopted, name: `${node.Node}/${device.Name}` };
  })).filter(({ node, device, adopted }) =>
    adopted?.Node !== node.Node && !(device.Parent && device.Usage === 'boot disk'));
  /** @type {(row: Row) => Promise<void>} */
  const eraseAndAdopt = async ({ node, device }) => {
    const created = await erase(node, device);
    await reload();
    // The user may have closed the dialog and turned to something else.
    if (created && !document.querySelector('dialog[open]')) open(AdoptDialog, { node: node.Node, device: created });
  };
  /** A disk that another node has adopted can be adopted again here. @type {(row: Row) => View} */
  const actions = (row) => {
    const { node, device, name, adopted } = row;
    return html`
      ${device.Uuid && (!device.Usage || adopted) && html`<${Button} small changes label="Adopt ${name}"
        onClick=${() => open(AdoptDialog, { node: node.Node, device })}>Adopt<//>`}
      ${!device.Parent && !device.Usage && html`<${Button} small changes kind="danger" label="Erase ${name}"
        onClick=${() => eraseAndAdopt(row)}>Erase<//>`}`;
  };
  const columns = [
    { title: 'Device', cell: ({ name, device }) => html`<span class=${device.Parent ? '' : 'strong'}>${name}</span>` },
    { title: 'Contents', cell: ({ device }) => describeDevice(device) },
    { title: 'Use', cell: ({ device }) => capitalize(device.Usage || 'available') },
    { title: 'Actions', actions: true, cell: actions },
  ];
  return html`<${Table} label="Connected disks" rows=${rows} rowKey=${(it) => it.name} columns=${columns}
    empty="No other disks are connected" />`;
}

/** Only an appliance can move its data. @type {(props: Controls) => View} */
function NodeData({ list, reload, open }) {
  const rows = list.Nodes.filter((it) => it.Data);
  /** @type {(node: NodeDisks) => View} */
  const place = ({ Data }) => html`<span class="row">
    ${Data?.Uuid ? (list.Disks.find((it) => it.Source === Data.Uuid)?.Name ?? `Disk ${Data.Uuid}`) : 'Boot disk'}
    ${Data?.IsMissing && html`<${Badge} tone="bad" label="Missing" />`}
    ${Data?.IsMoving && html`<${Badge} tone="busy" label="Moving" />`}
  </span>`;
  /** @type {(node: NodeDisks) => View} */
  const action = (node) => node.Data?.IsMissing
    ? html`<${Button} small changes kind="danger" label="Give up data of ${node.Node}"
        onClick=${() => abandonData(node).then(reload)}>Give up data<//>`
    : html`<${Button} small changes label="Move data of ${node.Node}" onClick=${() => open(MoveDataDialog, { node })}
        disabled=${node.Data?.IsMoving || destinations(node, list).length === 0}>Move data<//>`;
  const columns = [
    { title: 'Node', cell: (node) => node.Node },
    { title: 'Data is on', cell: place },
    { title: 'Actions', actions: true, cell: action },
  ];
  return rows.length > 0 && html`<${Card} flush title="Node data"
    description="A node can keep its volumes and images on an adopted ext4 disk instead of its SD card.">
    ${rows.map(({ Node, Data }) => Data?.Error && html`
      <${Notice} tone="bad" title="The data of ${Node} was not moved">${errorText(Data.Error)}<//>`)}
    <${Table} label="Node data" rows=${rows} rowKey=${(it) => it.Node} columns=${columns} />
  <//>`;
}

/** @type {() => View} */
export function Disks() {
  const resource = useDisks();
  const [shown, setShown] = useState(/** @type {{dialog: Function, props?: object} | null} */ (null));
  const { data: list, reload } = resource;
  /** @type {Controls['open']} */
  const open = (dialog, props) => setShown({ dialog, props });
  const controls = { list, reload, open };
  const silent = nodes().filter(({ name, role }) => role !== 'witness' && !list?.Nodes.some((it) => it.Node === name));
  return html`
    <${Resource} of=${resource}>${() => html`
      ${silent.length > 0 && html`<${Notice} tone="warning" title="Some disks may be missing from this page">
        No response from ${silent.map(({ name }) => name).join(', ')}.
      <//>`}
      <${Card} flush title="Disks and shares" description="Each stands behind a path that bind mounts and backups use."
        actions=${html`<${Button} changes icon="plus" onClick=${() => open(ShareDialog)}>Add a share<//>`}>
        <${DiskTable} ...${controls} />
      <//>
      <${Card} flush title="Connected disks" description="Adopt a disk with its files, or erase it first."
        actions=${html`<${Button} icon="refresh-cw" onClick=${reload}>Look again<//>`}>
        <${DeviceTable} ...${controls} />
      <//>
      <${NodeData} ...${controls} />`}
    <//>
    ${shown && html`<${shown.dialog} ...${shown.props} list=${list} reload=${reload}
      onClose=${() => setShown(null)} />`}`;
}
