// Adopts a disk or adds a share. A password travels only in the request's body, and the node never returns it.

import { post } from '../../../lib/api.js';
import { Checkbox, FormDialog, html, Notice, TextField, toast, useState } from '../../../ui.js';
import { useFields } from '../../settings/editing.js';
import { describeDevice } from './model.js';

/** @import {View} from '../../../lib/types.js' */
/** @import {Device, Disk, DiskDialogProps} from './model.js' */

const FORCE_LABEL = 'Hide or replace what is there';
const SMB_ADDRESS = /^\s*(smb:|cifs:|\/\/|\\\\)/i;

/** Nodes of earlier releases send only a message. @type {(error: Error) => boolean} */
const legacyNeedsForce = ({ message }) => message.includes('use --force');

/**
 * The fields that disks and shares have in common. `source` is the rest of the request, and `children` its fields.
 * @type {(props: DiskDialogProps & {
 *   title: string, submit: string, existing?: Disk, source: object, isAlwaysReadOnly?: boolean, children: View,
 * }) => View}
 */
function AddDialog({ title, submit, existing, source, isAlwaysReadOnly, list, reload, onClose, children }) {
  const [values, bind] = useFields({ name: existing?.Name ?? '', path: existing?.Path ?? '' });
  const [isReadOnly, setReadOnly] = useState(Boolean(isAlwaysReadOnly || existing?.ReadOnly));
  const [consent, setConsent] = useState({ subject: '', isGiven: false });
  const [name, path] = [values.name.trim(), values.path.trim()];
  // The consent is offered only after a refusal, and holds only for the name and path that were refused.
  const subject = JSON.stringify([name, path]);
  const isRefused = consent.subject === subject;
  const namesake = list.Disks.find((it) => it.Name === name);
  const users = namesake?.Services.join(', ');
  /** @type {() => Promise<void>} */
  const add = async () => {
    const body = { ...source, Name: name, Path: path, ReadOnly: isReadOnly, Force: isRefused && consent.isGiven };
    await post('/bramble/disks', body).catch((error) => {
      if (error.body?.needs_force ?? legacyNeedsForce(error)) setConsent({ subject, isGiven: false });
      throw new Error(error.message.replace('use --force', `choose \`${FORCE_LABEL}\``)
        .replace('use --password-stdin', 'enter it as the password'));
    });
    await reload();
    toast(`Saved ${name}`);
  };
  return html`<${FormDialog} title=${title} submit=${submit} onSubmit=${add} onClose=${onClose}>
    ${children}
    <${TextField} label="Name" required disabled=${Boolean(existing)} ...${bind('name')} />
    <${TextField} label="Path" mono placeholder=${namesake?.Path ?? `/mnt/${name || 'NAME'}`} ...${bind('path')}
      hint="Bind mounts at or below this path get its files." />
    <${Checkbox} label="Read-only" checked=${isReadOnly} disabled=${isAlwaysReadOnly} onChange=${setReadOnly} />
    ${namesake && html`<${Notice} tone=${existing ? 'neutral' : 'warning'}>
      This replaces the settings of ${name}${users && `, and restarts ${users}`}.
    <//>`}
    ${isRefused && html`<${Checkbox} label=${FORCE_LABEL} checked=${consent.isGiven}
      hint="No files are deleted, but services no longer see those at this path."
      onChange=${(isGiven) => setConsent({ subject, isGiven })} />`}
  <//>`;
}

/**
 * The request has the device's UUID, because its name may change while the dialog is open.
 * @type {(props: DiskDialogProps & {node: string, device: Device}) => View}
 */
export function AdoptDialog({ node, device, ...props }) {
  const [existing] = useState(props.list.Disks.find((it) => it.Source === device.Uuid));
  return html`<${AddDialog} title="Adopt ${node}/${device.Name}" submit="Adopt" existing=${existing} ...${props}
    source=${{ Node: node, Device: device.Uuid }} isAlwaysReadOnly=${device.FileSystem === 'ntfs'}>
    <p>${describeDevice(device)}. Its files are kept, and services that mount it run on ${node}.</p>
  <//>`;
}

/** @type {(props: DiskDialogProps & {disk?: Disk}) => View} */
export function ShareDialog({ disk, ...props }) {
  const [values, bind] = useFields({ address: disk?.Source ?? '', user: '', password: '', options: '' });
  const isSmb = SMB_ADDRESS.test(values.address);
  const login = isSmb && { Username: values.user.trim(), Password: values.password };
  return html`<${AddDialog} title=${disk ? `Change ${disk.Name}` : 'Add a share'} submit="Test and save" ...${props}
    existing=${disk} source=${{ Address: values.address.trim(), Options: values.options.trim(), ...login }}>
    ${disk && html`<p>The cluster does not show the stored user, password and options. Enter them again.</p>`}
    <${TextField} label="Address" mono required ...${bind('address')}
      hint="smb://HOST/SHARE or nfs://HOST/PATH. It is saved only if every node can mount it." />
    ${isSmb && html`
      <${TextField} label="User name" hint="Leave it empty for a guest." ...${bind('user')} />
      <${TextField} label="Password" type="password" autocomplete="new-password" ...${bind('password')} />`}
    <${TextField} label="Mount options" mono hint="Optional, such as vers=3." ...${bind('options')} />
  <//>`;
}
