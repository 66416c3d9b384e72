// Renames and resets a node.

import { get, post, url } from '../../lib/api.js';
import { sentence } from '../../lib/format.js';
import { href, navigate } from '../../lib/router.js';
import { Checkbox, FormDialog, html, Notice, Resource, TextField, toast, useResource, useState } from '../../ui.js';

/** @import {Node, View} from '../../lib/types.js' */

/** @param {{node: Node, onClose: () => void}} props @returns {View} */
export function RenameDialog({ node, onClose }) {
  const [name, setName] = useState(node.name);
  /** @returns {Promise<void>} */
  const rename = async () => {
    await post(url`/bramble/nodes/${node.id}/rename?name=${name.trim()}`);
    toast(`Renamed ${node.name} to ${name.trim()}.`);
    await navigate(href('nodes', node.id), { replace: true });
  };
  return html`<${FormDialog} title="Rename ${node.name}" submit="Rename" onSubmit=${rename} onClose=${onClose}
    disabled=${['', node.name].includes(name.trim())}>
    <${TextField} label="Name" value=${name} onInput=${setName} maxlength="63" />
    <p>Nothing restarts. Constraints and backup targets with the old name keep working.</p>
  <//>`;
}

/** @param {{node: Node, onClose: () => void}} props @returns {View} */
export function ResetDialog({ node, onClose }) {
  const [typed, setTyped] = useState('');
  const [isForced, setForced] = useState(false);
  const plan = useResource((signal) => get(url`/bramble/nodes/${node.id}/reset-plan`, { signal }), [node.id]);
  const isSafe = plan.data?.obstacles.length === 0;
  /** @returns {Promise<void>} */
  const reset = async () => {
    await post(url`/bramble/node/reset?node=${node.id}&force=${String(isForced)}`);
    toast(`Resetting ${node.name}.`);
    await navigate(href('nodes'));
  };
  return html`<${FormDialog} danger title="Reset ${node.name}?" submit="Reset" onSubmit=${reset} onClose=${onClose}
    disabled=${typed.trim() !== node.name || !(isSafe || isForced)}>
    <p>It stops its tasks, leaves the cluster and starts as a new node. Its files stay on its disk.</p>
    <p>It then waits for approval, or joins again if its settings have the cluster key.</p>
    <${Resource} of=${plan}>
      ${({ obstacles }) => obstacles.map((text) => html`<${Notice} tone="bad">${sentence(text)}<//>`)}
    <//>
    ${!isSafe && (plan.data || plan.error) && html`
      <${Checkbox} label="Reset anyway and accept the loss" checked=${isForced} onChange=${setForced} />`}
    <${TextField} label="Type ${node.name} to confirm" value=${typed} onInput=${setTyped} />
  <//>`;
}
