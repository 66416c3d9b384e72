// The files of a volume, or of one of its backups: `#/files/VOLUME?path=PATH`.

import { isReadOnly } from '../lib/access.js';
import { nodes, tasks } from '../lib/live.js';
import {
  Button, Card, Empty, ErrorState, html, Loading, loadStyles, PageHeader, Resource, useEffect, useResource, useState,
} from '../ui.js';
import { BackupPicker } from './files/backups.js';
import { Directory } from './files/directory.js';
import { FilePage } from './files/file.js';
import { Header } from './files/header.js';
import { linkTo, list, placeOf } from './files/place.js';
import { knownVolumes, listVolumes } from './files/volumes.js';
import { findVolume } from './storage/model.js';

/** @import {View} from '../lib/types.js' */
/** @import {Place} from './files/place.js' */

await loadStyles('/pages/files.css');

/** @type {(props: {place: Place}) => View} */
export function Browser({ place }) {
  const { IsAvailable, Hostname, NodeID } = place.volume;
  const isReadable = IsAvailable || Boolean(place.source);
  const { data, error, reload } = useResource(async (signal) => {
    if (!isReadable) throw new Error(`its files are on ${Hostname} and cannot be reached now`);
    return list(place, { signal });
  });
  useEffect(() => {
    if (data || error) reload();
  }, [isReadable, NodeID]);
  const [dialog, setDialog] = useState(/** @type {View} */ (null));
  /** @type {import('./files/actions.js').Open} */
  const open = (component, props) => setDialog(html`<${component} ...${props} onClose=${() => setDialog(null)} />`);
  if (data) {
    const component = data.Entry.Kind === 'directory' ? Directory : FilePage;
    return html`<${component} ...${{ place, open, reload, error }} listing=${data} />${dialog}`;
  }
  return html`
    <${Header} place=${place}>
      ${error && !place.trash
        && html`<${Button} icon="history" onClick=${() => open(BackupPicker, { place })}>Backups<//>`}
    <//>
    ${error
      ? html`<${ErrorState} title="This cannot be opened" error=${error} onRetry=${reload} />`
      : html`<${Loading} label=${place.source && 'Reading the backup…'} />`}
    ${dialog}`;
}

/** @type {(props: import('../lib/router.js').PageProps) => View} */
export default function Files({ path: [key], query }) {
  const volumes = useResource(listVolumes);
  // A volume moves or fails over together with its tasks.
  const placement = [nodes().map((it) => it.state), tasks().map((it) => it.board)].join();
  useEffect(() => {
    if (volumes.data) volumes.reload();
  }, [placement]);
  const found = findVolume(volumes.data ?? knownVolumes, key);
  // An open editor keeps its text if the volume drops out of the list.
  const [last] = useState({ volume: found });
  last.volume = found ?? last.volume;
  if (last.volume && !isReadOnly()) {
    const IsAvailable = !['unreachable', 'lost', 'missing', 'unavailable'].includes(last.volume.Status);
    const place = placeOf({ ...last.volume, IsAvailable }, query);
    return html`<${Browser} key=${linkTo(place)} place=${place} />`;
  }
  return html`
    <${PageHeader} title="Files" parents=${[{ label: 'Storage', href: '#/storage' }]} />
    <${Resource} of=${volumes}>${() => html`<${Card}>${isReadOnly()
      ? html`<${Empty} icon="eye-off" title="Files are hidden">Sign in with the admin password to see them.<//>`
      : html`<${Empty} icon="hard-drive" title="Volume not found">It was removed or replaced.<//>`}<//>`}<//>`;
}
