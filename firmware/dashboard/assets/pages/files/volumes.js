// The Files tab of a stack or service: the volumes that it uses.

import { get } from '../../lib/api.js';
import { Card, Empty, html, Icon, loadStyles, Resource, useResource } from '../../ui.js';
import { displayName } from '../storage/model.js';
import { linkTo } from './place.js';

/** @import {Service, View} from '../../lib/types.js' */
/** @import {Volume} from '../storage/model.js' */

await loadStyles('/pages/files.css');

/** The last list. A new one takes time, because the nodes measure their volumes. @type {Volume[]} */
export let knownVolumes = [];

/** @type {(signal: AbortSignal) => Promise<Volume[]>} */
export async function listVolumes(signal) {
  knownVolumes = await get('/bramble/volumes', { query: { all: true }, signal });
  return knownVolumes;
}

/** @type {(volume: Volume) => View} */
const row = (volume) => html`<li><a href=${linkTo({ volume, path: '/' })}>
  <${Icon} name="folder" />
  <span class="grow">
    <span class="name">${displayName(volume)}</span>
    <span class="muted small">On ${volume.Hostname}, used by ${volume.Services.join(', ')}</span>
  </span>
  <${Icon} name="chevron-right" />
</a></li>`;

/** @type {(props: {services: Service[]}) => View} */
export function VolumeLinks({ services }) {
  const volumes = useResource(async (signal) => {
    const all = await listVolumes(signal);
    return all.filter((volume) => services.some(({ name }) => volume.Services.includes(name)));
  }, [], { interval: 10_000 });
  return html`<${Card} flush title="Files"
    description="Open a volume to edit its files or get one back from a backup, even if the application is down.">
    <${Resource} of=${volumes}>${(used) => (used.length > 0
      ? html`<ul class="file-list" aria-label="Volumes">${used.map(row)}</ul>`
      : html`<${Empty} icon="folder" title="No volumes">Only files in volumes and bind mounts appear here.<//>`)}<//>
  <//>`;
}
