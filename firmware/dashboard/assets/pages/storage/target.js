// Chooses where the backups of a policy go.

import { html, SelectField, TextField, useResource, useState } from '../../ui.js';
import { loadDisks } from './disks/model.js';
import { nodeOptions } from './model.js';

/** @import {View} from '../../lib/types.js' */

const [INHERITED, AUTOMATIC, OTHER] = ['inherited', 'automatic', 'other'];

/**
 * An empty value lets the cluster choose a node. Null leaves the target as it is, and is offered as `inherited`.
 * @type {(props: {value: ?string, inherited?: string, onChange: (target: ?string) => void}) => View}
 */
export function TargetField({ value, inherited, onChange }) {
  const disks = useResource(loadDisks).data?.Disks.filter((it) => !it.ReadOnly) ?? [];
  const places = [
    ...nodeOptions().map(({ label }) => ({ value: `${label}/backups:`, label: `Node ${label}` })),
    ...disks.map(({ Name, Node, Path }) => ({
      value: `${Path}/backups`,
      label: Node ? `Disk ${Name} (only for data on ${Node})` : `Share ${Name}`,
    })),
  ];
  const [isTyping, setTyping] = useState(false);
  const isOther = isTyping || (Boolean(value) && !places.some((it) => it.value === value));
  const options = [
    ...(inherited ? [{ value: INHERITED, label: inherited }] : []),
    { value: AUTOMATIC, label: 'Another node, chosen automatically' },
    ...places,
    { value: OTHER, label: 'Other' },
  ];
  const listed = value === null && inherited ? INHERITED : value || AUTOMATIC;
  const host = disks.find(({ Path }) => value === Path || value?.startsWith(`${Path}/`))?.Node;
  /** @type {(chosen: string) => void} */
  const choose = (chosen) => {
    setTyping(chosen === OTHER);
    if (chosen !== OTHER) onChange(chosen === INHERITED ? null : chosen.replace(/^automatic$/, ''));
  };
  return html`
    <${SelectField} label="Store backups on" value=${isOther ? OTHER : listed} options=${options} onChange=${choose}
      hint=${host && `Backups on this disk do not count as surviving the loss of ${host}.`} />
    ${isOther && html`<${TextField} label="Location" mono required value=${value ?? ''} onInput=${onChange}
      hint="A share's volume such as nas:home, or a directory such as /mnt/backups." />`}`;
}
