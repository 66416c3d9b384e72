// Compares the images of a stack with their registries, which are contacted only while this tab is opened.

import { get, post, url } from '../../lib/api.js';
import { count, shortId } from '../../lib/format.js';
import { Badge, Button, Card, confirm, html, Resource, Table, useResource } from '../../ui.js';
import { revisionOf, track } from './progress.js';

/**
 * @typedef {import('../../lib/types.js').View} View
 * @typedef {{Service: string, Image: string, Running: string | null, Latest: string | null, State: string}} ImageUpdate
 */

const STATES = {
  current: { tone: 'good', label: 'Up to date' },
  outdated: { tone: 'warning', label: 'Update available' },
  pinned: { tone: 'neutral', label: 'Pinned to a digest' },
  unknown: { tone: 'neutral', label: 'Check failed' },
};

/**
 * @param {{name: string}} props
 * @returns {View}
 */
export function Updates({ name }) {
  const updates = useResource((signal) => get(url`/bramble/stacks/${name}/updates`, { signal }), [revisionOf(name)]);
  const outdated = updates.data?.filter((row) => row.State === 'outdated') ?? [];
  /** @type {(row: ImageUpdate) => View} */
  const state = (row) => html`<div><${Badge} ...${STATES[row.State]} />
    ${row.State === 'unknown'
      && html`<p class="small muted">The registry is unreachable, denies access or lacks the tag.</p>`}</div>`;
  /** @type {(row: ImageUpdate) => View} */
  const digests = (row) => html`<span class="mono muted">
    ${[...new Set([row.Running, row.Latest])].flatMap((digest) => (digest ? shortId(digest) : [])).join(' → ')}
  </span>`;
  /** @type {(row: ImageUpdate) => View} */
  const action = (row) => row.State === 'outdated'
    && html`<${Button} changes small onClick=${() => install(name, [row])}>Update<//>`;
  const columns = [
    { title: 'Service', cell: (row) => html`<span class="strong">${row.Service}</span>` },
    { title: 'Image', cell: (row) => html`<span class="mono">${row.Image}</span>` },
    { title: 'Digest', wide: true, cell: digests },
    { title: 'State', cell: state },
    { title: 'Actions', actions: true, cell: action },
  ];
  const actions = html`
    <${Button} small icon="refresh-cw" busy=${updates.isLoading} onClick=${updates.reload}>Check again<//>
    ${outdated.length > 1
      && html`<${Button} changes small kind="primary" onClick=${() => install(name, outdated)}>Update all<//>`}`;
  return html`<${Card} flush title="Image updates" actions=${actions}
    description="Compares each running image with its tag. To move to another tag, edit the stack.">
    <${Resource} of=${updates}>${(rows) => html`
      <${Table} label="Images" rows=${rows} rowKey=${(row) => row.Service} columns=${columns} />`}<//>
  <//>`;
}

/**
 * @param {string} name
 * @param {ImageUpdate[]} updates
 * @returns {Promise<boolean>}
 */
function install(name, updates) {
  const service = updates.map((update) => update.Service);
  return confirm({
    title: `Update ${count(service.length, 'service')}?`,
    message: `This restarts ${service.join(', ')} with the new image. A rollback restores the old image, `
      + 'but not data that the new version has migrated, so back up its volumes first.',
    action: 'Update',
    danger: false,
    run: () => track(name, 'Update', () => post(url`/bramble/stacks/${name}/update`, null, { query: { service } })),
  });
}
