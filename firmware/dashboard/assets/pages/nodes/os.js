// The OS versions of all nodes, and their rollout.

import { get, post, url } from '../../lib/api.js';
import { sentence } from '../../lib/format.js';
import { nodes } from '../../lib/live.js';
import {
  Badge, Button, Card, Checkbox, confirm, html, Notice, Progress, Resource, Table, useResource, useState,
} from '../../ui.js';
import { isServing } from './actions.js';
import { Staging } from './os-staging.js';

/** @import {Node, View} from '../../lib/types.js' */
/** @typedef {import('../../lib/api-types.js').OsStatus} OsStatus */
/** @typedef {Node & {os: Partial<OsStatus>}} Row The status is empty if the node is unreachable. */
/** @typedef {import('../../lib/api-types.js').Rollout} OsRollout */

const POLLING = { interval: 3000 };
const STATUS_TIMEOUT = 5000;
const STATES = {
  running: { tone: 'busy', label: 'Running' },
  cancelling: { tone: 'busy', label: 'Cancelling' },
  finished: { tone: 'good', label: 'Finished' },
  stopped: { tone: 'bad', label: 'Stopped' },
  cancelled: { tone: 'neutral', label: 'Cancelled' },
};

/** @param {OsRollout | null} rollout @returns {boolean} */
const isActive = (rollout) => rollout?.state === 'running' || rollout?.state === 'cancelling';

/** @param {AbortSignal} signal @returns {Promise<object>} */
async function load(signal) {
  const rows = [];
  for (const node of nodes().filter((it) => it.role !== 'witness')) {
    signal.throwIfAborted();
    const options = { signal: AbortSignal.timeout(STATUS_TIMEOUT) };
    const os = isServing(node) ? await get(url`/bramble/os?node=${node.id}`, options).catch(() => ({})) : {};
    rows.push({ ...node, os });
  }
  // An older leader does not have these endpoints.
  const [{ rollout = null }, offers] = await Promise.all(['/bramble/os/rollout', '/bramble/os/offers'].map((path) =>
    get(path, { signal }).catch((error) => (error.status === 404 ? {} : Promise.reject(error)))));
  for (const { id, os } of rows) if ([os.staged, os.version].includes(offers[id])) delete offers[id];
  return { rows, rollout, offers };
}

/** @param {Row} row @returns {View} */
function describe({ os }) {
  if (os.is_appliance === undefined) return html`<${Badge} tone="bad" label="Unreachable" />`;
  if (!os.is_appliance) return html`<span class="muted">Linux host</span>`;
  return html`<div>
    ${os.is_trial ? html`<${Badge} tone="busy" label="Trial boot" />` : `Running from slot ${os.slot?.toUpperCase()}`}
    ${os.problem && html`<div class="small text-warning">${sentence(os.problem)}</div>`}
    ${os.failure && html`<div class="small text-bad">${os.failure.version} was rolled back: ${os.failure.reason}</div>`}
  </div>`;
}

/** @param {{rollout: OsRollout, rows: Row[], onChange: () => void}} props @returns {View} */
function Rollout({ rollout, rows, onChange }) {
  const { version, state, messages, nodes: ids } = rollout;
  const done = rows.filter(({ id, os }) => ids.includes(id) && os.version === version && !os.is_trial && !os.staged);
  /** @returns {Promise<boolean>} */
  const cancel = () => confirm({
    title: `Cancel the rollout of ${version}?`,
    message: 'A node that is rebooting finishes first. Updated nodes keep the new version.',
    action: 'Cancel rollout',
    run: () => post('/bramble/os/rollout/cancel').then(onChange),
  });
  const actions = html`<${Badge} ...${STATES[state]} />
    ${state === 'running' && html`<${Button} changes small onClick=${cancel}>Cancel rollout<//>`}`;
  return html`<${Card} title=${`Rollout of ${version}`} actions=${actions}>
    ${isActive(rollout) && html`
      <${Progress} label="Updated nodes" value=${done.length / ids.length} detail="${done.length} of ${ids.length}" />`}
    <ol class="findings" aria-live="polite">${messages.slice(-8).map(([, text]) => html`<li>${text}</li>`)}</ol>
  <//>`;
}

/** @param {string} version @param {Row[]} selected @returns {Promise<boolean>} */
function startRollout(version, selected) {
  const targets = selected.filter((row) => row.os.staged === version);
  return confirm({
    title: `Roll out ${version} to ${targets.map((row) => row.name).join(', ')}?`,
    message: 'One node at a time is drained and rebooted. Services with data on that node stop until it is back. '
      + 'A node that does not become healthy returns to its previous version.',
    action: 'Start rollout',
    danger: false,
    run: () => post('/bramble/os/rollout', { version, nodes: targets.map((row) => row.id) }),
  });
}

/** @param {{rows: Row[], rollout: OsRollout | null, offers: object, onChange: () => void}} props @returns {View} */
function Versions({ rows, rollout, offers, onChange }) {
  const [excluded, setExcluded] = useState({});
  const [isStaging, setStaging] = useState(false);
  const appliances = rows.filter((row) => row.os.is_appliance);
  const selected = appliances.filter((row) => !excluded[row.id]);
  const staged = isActive(rollout) ? [] : [...new Set(selected.flatMap((row) => row.os.staged || []))];
  const columns = [
    {
      title: 'Node',
      cell: (row) => (row.os.is_appliance ? html`<${Checkbox} label=${row.name} checked=${!excluded[row.id]}
        onChange=${(isOn) => setExcluded({ ...excluded, [row.id]: !isOn })} />` : row.name),
    },
    { title: 'Version', cell: (row) => row.os.version || row.version },
    { title: 'Staged', cell: (row) => row.os.staged ?? '–' },
    { title: 'Status', cell: describe },
  ];
  const actions = staged.map((version) => html`
    <${Button} changes kind="primary" disabled=${isStaging}
      onClick=${() => startRollout(version, selected).then(onChange)}>
      Roll out ${version}
    <//>`);
  // A node that is busy writing may miss a status request, which must not end its upload.
  const canStage = rows.some((row) => row.state === 'ready' && row.os.is_appliance !== false) && !isActive(rollout);
  return html`
    ${rollout && html`<${Rollout} rollout=${rollout} rows=${rows} onChange=${onChange} />`}
    <${Card} title="Versions" flush actions=${actions}>
      <${Table} label="OS versions" rows=${rows} rowKey=${(row) => row.id} columns=${columns} />
    <//>
    ${canStage && html`<${Staging} nodes=${selected} offers=${offers} onChange=${onChange} onBusy=${setStaging} />`}
    ${rows.some((row) => row.os.is_appliance === false) && html`<${Notice}>
      To update a Linux host, install the new Bramble package on it.
    <//>`}`;
}

/** @returns {View} */
export function OsUpdates() {
  const status = useResource(load, [], POLLING);
  return html`<${Resource} of=${status}>${(data) => html`<${Versions} ...${data} onChange=${status.reload} />`}<//>`;
}
