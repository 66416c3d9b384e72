// The checkpoint of a stack's last update.

import { del, get, post, url } from '../../../lib/api.js';
import { errorText } from '../../../lib/format.js';
import { Ago, Button, Card, confirm, Facts, html, Notice, Resource, useResource } from '../../../ui.js';
import { operationStarted } from '../operations.js';

/** @type {(props: {name: string, epoch: string}) => import('../../../lib/types.js').View} */
export function CheckpointCard({ name, epoch }) {
  const path = url`/bramble/stacks/${name}/checkpoint`;
  const checkpoint = useResource((signal) => get(path, { signal }), [name, epoch]);
  /** @type {() => Promise<void>} */
  const rollBack = async () => {
    const { ID: id, CreatedAt, Volumes, Warnings } = await get(`${path}/rollback-plan`);
    await confirm({
      title: `Roll back ${name} with its data?`,
      message: html`<div class="column">
        <p>The checkpoint was taken <${Ago} time=${CreatedAt} />. The stack will lack everything written
          ${' '}to ${Volumes.join(', ')} since then. The newer files are kept separately,
          ${' '}and you can undo this on the Trash page.</p>
        ${Warnings.map((text) => html`<${Notice} tone="warning">${errorText(text)}<//>`)}
      </div>`,
      action: 'Roll back',
      run: () => post(`${path}/rollback`, null, { query: { id } }).then(operationStarted),
    });
  };
  /** @type {() => Promise<boolean>} */
  const discard = () => confirm({
    title: `Discard the checkpoint of ${name}?`,
    losses: ['The copy of the data from before the last update'],
    action: 'Discard',
    run: () => del(path).then(checkpoint.reload),
  });
  const actions = checkpoint.data && html`
    <${Button} changes small onClick=${rollBack}>Roll back with data<//>
    <${Button} changes small onClick=${discard}>Discard<//>`;
  return html`<${Card} title="Checkpoint" actions=${actions}>
    <${Resource} of=${checkpoint}>${(kept) => (kept
      ? html`<${Facts} items=${[
        ['Taken', html`<${Ago} time=${kept.CreatedAt} />`],
        ['Expires', html`<${Ago} time=${kept.ExpiresAt} />`],
        kept.Revision && ['Revision', kept.Revision],
        ['Volumes', kept.Volumes.join(', ')],
      ]} />`
      : html`<p class="muted">No checkpoint of a finished update. It is kept for a week.</p>`)}<//>
  <//>`;
}
