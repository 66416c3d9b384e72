// The specification of a service.

import { get } from '../../lib/api.js';
import { bytes, shortId } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { Button, Card, Empty, Facts, html, Table, useResource, useState } from '../../ui.js';
import { layerNote } from '../trash/layers.js';
import { Network } from './network.js';

/** @import {Service, View} from '../../lib/types.js' */

const MOUNT_TYPES = { volume: 'Volume', bind: 'Bind mount', tmpfs: 'Memory' };

/** @param {string} text @returns {View} */
const mono = (text) => html`<span class="mono verbatim">${text}</span>`;

/** @param {string[]} words @returns {View} */
const command = (words) => mono(words.map((it) => (/^[^\s"']+$/.test(it) ? it : JSON.stringify(it))).join(' '));

/** @param {{NanoCPUs?: number, MemoryBytes?: number}} [resources] @returns {string} */
function describeResources({ NanoCPUs, MemoryBytes } = {}) {
  return [NanoCPUs && `${NanoCPUs / 1e9} CPU`, MemoryBytes && bytes(MemoryBytes)].filter(Boolean).join(', ') || 'None';
}

/** @param {{task: Record<string, any>}} props Docker's `TaskSpec`. @returns {View} */
function Container({ task: { ContainerSpec: container, Resources, RestartPolicy, Placement } }) {
  const [image, digest] = container.Image.split('@');
  return html`<${Card} title="Container"><${Facts} items=${[
    ['Image', mono(image)],
    digest && ['Digest', html`<span class="mono" title=${digest}>${shortId(digest)}</span>`],
    container.Command && ['Entrypoint', command(container.Command)],
    container.Args && ['Command', command(container.Args)],
    container.User && ['User', mono(container.User)],
    container.Healthcheck?.Test && ['Health check', command(container.Healthcheck.Test)],
    ['Restart', { none: 'Never', 'on-failure': 'On failure' }[RestartPolicy?.Condition] ?? 'Always'],
    ['Limits', describeResources(Resources?.Limits)],
    ['Reservations', describeResources(Resources?.Reservations)],
    Placement?.Constraints && ['Constraints', mono(Placement.Constraints.join('\n'))],
  ]} /><//>`;
}

/** @param {{service: Service, container: Record<string, any>}} props @returns {View} */
function Mounts({ service, container: { Mounts = [], Secrets = [], Configs = [] } }) {
  const volumes = useResource(async (signal) => (Mounts.length ? get('/bramble/volumes?all=1', { signal }) : []), []);
  /** @param {string} source @returns {View} */
  const copies = (source) => {
    const found = (volumes.data ?? []).filter((it) => it.Name === source && it.Services.includes(service.name));
    return found.length === 0 ? mono(source || '–') : found.map((it) => html`<div>
      <a href=${href('storage', it.ID)}>${mono(source)}</a><span class="muted"> on ${it.Hostname}</span>
    </div>`);
  };
  /** @param {string} type @param {string} name @param {string} file @param {string} directory @returns {object} */
  const fileRow = (type, name, file, directory) => ({
    type,
    target: file.startsWith('/') ? file : directory + file,
    source: html`<a href=${href('secrets')}>${mono(name)}</a>`,
  });
  const rows = [
    ...Mounts.map((it) => ({
      type: MOUNT_TYPES[it.Type] ?? it.Type, target: it.Target, source: copies(it.Source), isWritable: !it.ReadOnly,
    })),
    ...Secrets.map((it) => fileRow('Secret', it.SecretName, it.File?.Name ?? '', '/run/secrets/')),
    ...Configs.map((it) => fileRow('Config', it.ConfigName, it.File?.Name ?? '', '/')),
  ];
  const columns = [
    { title: 'Path in the container', cell: (row) => mono(row.target) },
    { title: 'Type', cell: (row) => row.type },
    { title: 'Source', cell: (row) => row.source },
    { title: 'Access', cell: (row) => (row.isWritable ? 'Read and write' : 'Read-only') },
  ];
  return html`<${Card} title="Mounts" flush>
    <${Table} label="Mounts" rows=${rows} rowKey=${(row) => row.target} columns=${columns}
      empty=${html`<${Empty} title="No mounts">
        A restart replaces the container. ${layerNote(Boolean(service.stack))}
      <//>`} />
  <//>`;
}

/** @param {{name: string, value: string}} props @returns {View} */
function MaskedValue({ name, value }) {
  const [isShown, setShown] = useState(false);
  return html`<div class="masked-value">
    ${isShown ? mono(value) : html`<span class="muted" role="img" aria-label="Hidden">••••••••</span>`}
    <${Button} small kind="ghost" icon=${isShown ? 'eye-off' : 'eye'} label=${`${isShown ? 'Hide' : 'Reveal'} ${name}`}
      onClick=${() => setShown(!isShown)} />
  </div>`;
}

/** @param {{title: string, pairs: string[][], isMasked?: boolean}} props @returns {View} */
function Pairs({ title, pairs, isMasked }) {
  if (pairs.length === 0) return html`<${Card} title=${title}><p class="muted">None.</p><//>`;
  return html`<${Card} title=${title}>
    <dl class="pairs">${pairs.map(([name, value]) => html`<div key=${name}>
      <dt>${mono(name)}</dt>
      <dd>${isMasked ? html`<${MaskedValue} name=${name} value=${value} />` : mono(value)}</dd>
    </div>`)}</dl>
  <//>`;
}

/** @param {{service: Service, details: Record<string, any>}} props `details` is Docker's service. @returns {View} */
export function Configuration({ service, details }) {
  const { TaskTemplate: task, Labels } = details.Spec;
  const variables = (task.ContainerSpec.Env ?? []).map((entry) => entry.split(/=(.*)/s));
  return html`
    <div class="split"><${Container} task=${task} /><${Network} service=${service} details=${details} /></div>
    <${Mounts} service=${service} container=${task.ContainerSpec} />
    <${Pairs} title="Environment" pairs=${variables} isMasked />
    <${Pairs} title="Labels" pairs=${Object.entries({ ...task.ContainerSpec.Labels, ...Labels })} />`;
}
