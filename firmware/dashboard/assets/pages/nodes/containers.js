// The standalone containers of a node.

import { get, post, request, url } from '../../lib/api.js';
import { imageName } from '../../lib/format.js';
import { Badge, Card, confirm, Dialog, html, Menu, Resource, Table, useResource, useState } from '../../ui.js';
import { DOCKER_QUERY, dockerEntries } from '../services/log-buffer.js';
import { LogViewer } from '../services/log-viewer.js';

/** @import {Node, View} from '../../lib/types.js' */
/** @typedef {{Id: string, Names: string[], Image: string, State: string, Status: string}} Container */

/** @param {Container} container @returns {string} */
const nameOf = (container) => container.Names[0].replace(/^\//, '');

/** @param {Container} container @returns {import('../../lib/types.js').Tone} */
function toneOf({ State, Status }) {
  if (State === 'restarting' || Status.includes('unhealthy')) return 'bad';
  return State === 'running' ? 'good' : 'neutral';
}

/** @param {{node: Node, container: Container, onClose: () => void}} props @returns {View} */
function LogDialog({ node, container, onClose }) {
  /** @type {import('../services/log-viewer.js').Open} */
  const open = async (range, signal) => {
    const query = { ...DOCKER_QUERY, ...range, node: node.id };
    return dockerEntries(await request(url`/containers/${container.Id}/logs`, { query, signal }));
  };
  return html`<${Dialog} wide title=${`Log of ${nameOf(container)}`} onClose=${onClose}>
    <${LogViewer} name=${nameOf(container)} open=${open} />
  <//>`;
}

/** @param {{node: Node}} props @returns {View} */
export function Containers({ node }) {
  const [opened, setOpened] = useState(/** @type {Container | null} */ (null));
  const query = { node: node.id, all: true, filters: JSON.stringify({ 'is-task': ['false'] }) };
  const list = useResource((signal) => get('/containers/json', { query, signal }), [], { interval: 5000 });
  /** @param {Container} container @param {string} action @returns {Promise<void>} */
  const run = async (container, action) => {
    await post(url`/containers/${container.Id}/${action}?node=${node.id}`);
    list.reload();
  };
  /** @param {Container} container @returns {Promise<void>} */
  const stop = async (container) => {
    const { HostConfig } = await get(url`/containers/${container.Id}/json?node=${node.id}`);
    await confirm({
      title: `Stop ${nameOf(container)}?`,
      message: HostConfig.AutoRemove ? 'It was created with --rm, so stopping removes it.' : 'Its files are kept.',
      losses: HostConfig.AutoRemove ? ['The container, its log and its anonymous volumes'] : undefined,
      action: 'Stop',
      run: () => run(container, 'stop'),
    });
  };
  const columns = [
    { title: 'Name', cell: (it) => html`<span class="strong">${nameOf(it)}</span>` },
    { title: 'Image', cell: (it) => imageName(it.Image) },
    { title: 'State', cell: (it) => html`<${Badge} tone=${toneOf(it)} label=${it.Status} />` },
    {
      title: 'Actions',
      actions: true,
      cell: (it) => html`<${Menu} label=${`Actions for ${nameOf(it)}`} items=${[
        { label: 'Show log', reads: true, onSelect: () => setOpened(it) },
        ['created', 'exited'].includes(it.State)
          ? { label: 'Start', onSelect: () => run(it, 'start') }
          : { label: 'Stop', danger: true, onSelect: () => stop(it) },
      ]} />`,
    },
  ];
  return html`
    <${Card} title="Standalone containers" flush=${list.data?.length > 0}
      description="Started with docker run or docker compose. They do not move if the node fails.">
      <${Resource} of=${list}>${(rows) => (rows.length === 0 ? html`<p class="muted">None.</p>` : html`
        <${Table} label="Standalone containers" rows=${rows} rowKey=${(it) => it.Id} columns=${columns} />`)}
      <//>
    <//>
    ${opened && html`<${LogDialog} node=${node} container=${opened} onClose=${() => setOpened(null)} />`}`;
}
