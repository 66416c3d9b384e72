// The Images page: the images of all running nodes.

import { get, jsonLines, post, request, upload } from '../lib/api.js';
import { bytes, count, matches, shortId } from '../lib/format.js';
import { node, nodes } from '../lib/live.js';
import { useLeaveGuard } from '../lib/router.js';
import {
  Button, Card, Checkbox, confirm, Empty, FileField, FormDialog, html, Notice, PageHeader, Progress, Resource,
  SearchField, Table, Tag, TextField, toast, useResource, useState,
} from '../ui.js';
import { toBase64 } from './stacks/encoding.js';
import { UploadProgress, Users } from './storage/cells.js';

/**
 * @typedef {import('../lib/types.js').View} View
 * @typedef {{Id: string, RepoTags: string[], RepoDigests: string[], Size: number, Containers: number,
 *   Holders: string[], IsUnused: boolean, IsLocalOnly: boolean, name: string, users: string[]}} Image
 */

const INTERVAL = 30_000;
// Keeps the URL of a prune short.
const PRUNE_BATCH = 50;

/** @type {(image: Image) => string} */
const describe = (image) => `${image.name} (${shortId(image.Id)}, ${bytes(image.Size)})`;

/** @type {(signal: AbortSignal) => Promise<{images: Image[], unanswered: string[]}>} */
async function loadImages(signal) {
  const [response, services] =
    await Promise.all([request('/bramble/images/usage', { signal }), get('/services', { signal })]);
  const images = await response.json();
  const unanswered = response.headers.get('bramble-unanswered')?.split(',') ?? [];
  const specs = services.map(({ Spec }) => ({ name: Spec.Name, ...Spec.TaskTemplate.ContainerSpec }));
  const described = images.map((image) => {
    const runs = specs.filter(({ Image: reference }) =>
      reference.endsWith(image.Id) || image.RepoTags.some((tag) => [reference, `${reference}:latest`].includes(tag)));
    const mounts = specs.filter(({ Mounts }) =>
      Mounts?.some((mount) => mount.VolumeOptions?.Labels?.['bramble.content'] === image.Id));
    const unnamed = mounts.length > 0 ? 'Stack files' : 'Unnamed build or stack files';
    const name = image.RepoTags.join(', ') || image.RepoDigests[0]?.replace(/@.*/, ' (untagged)') || unnamed;
    return { ...image, name, users: [...runs, ...mounts].map((spec) => spec.name).sort() };
  });
  return { images: described.sort((one, other) => one.name.localeCompare(other.name)), unanswered };
}

/**
 * A prune that is restricted to these images, so the node keeps any that have come into use since they were listed.
 * @type {(images: Image[]) => Promise<void>}
 */
async function removeImages(images) {
  const filters = JSON.stringify({ dangling: ['false'] });
  let [removed, freed] = [0, 0];
  for (let start = 0; start < images.length; start += PRUNE_BATCH) {
    const only = images.slice(start, start + PRUNE_BATCH).map(({ Id }) => Id);
    const pruned = await post('/images/prune', undefined, { query: { filters, only } });
    removed += (pruned.ImagesDeleted ?? []).filter((change) => change.Deleted).length;
    freed += pruned.SpaceReclaimed;
  }
  if (removed === images.length) toast(`Removed ${count(removed, 'image')} and freed ${bytes(freed)}`);
  else toast(`Removed ${removed} of ${count(images.length, 'image')}: the rest are still needed or already gone`, 'warning');
}

/** @type {(image: Image) => Promise<boolean>} */
const confirmRemoval = (image) => confirm({
  title: 'Remove this image?',
  message: image.IsLocalOnly
    ? 'It cannot be pulled again. Stack revisions that use it can no longer be restored.'
    : 'It can be pulled again for as long as its registry has it.',
  losses: [`${describe(image)} on ${count(image.Holders.length, 'node')}`],
  action: 'Remove image',
  run: () => removeImages([image]),
});

/** @type {(props: {images: Image[], onClose: () => void}) => View} */
function PruneDialog({ images, onClose }) {
  const [unused] = useState(images.filter((image) => image.IsUnused));
  const [chosen, setChosen] = useState(unused.filter((image) => !image.IsLocalOnly));
  return html`<${FormDialog} title="Remove unused images" submit="Remove ${count(chosen.length, 'image')}" danger
    disabled=${chosen.length === 0} onSubmit=${() => removeImages(chosen)} onClose=${onClose}>
    <p>No container or service uses these images. The selected ones are removed from all running nodes.</p>
    ${unused.length > 1 && html`<${Checkbox} label="Select all" checked=${chosen.length === unused.length}
      onChange=${(isOn) => setChosen(isOn ? unused : [])} />`}
    ${unused.map((image) => html`<${Checkbox} label=${describe(image)} checked=${chosen.includes(image)}
      hint=${image.IsLocalOnly ? 'Cannot be pulled again' : undefined}
      onChange=${(isOn) => setChosen(isOn ? [...chosen, image] : chosen.filter((other) => other !== image))} />`)}
    ${chosen.some((image) => image.IsLocalOnly) && html`<${Notice} tone="warning" title="Some will be lost permanently">
      They were built, uploaded or tagged here. Stack revisions that use them can no longer be restored.
    <//>`}
  <//>`;
}

/** @type {(name: string, login: {username: string, password: string}, onProgress: Function) => Promise<void>} */
async function pull(name, login, onProgress) {
  // Without a tag, Docker's API pulls every tag of the repository.
  const fromImage = /[:@][^/]*$/.test(name) ? name : `${name}:latest`;
  const encoded = toBase64(new TextEncoder().encode(JSON.stringify(login)));
  const headers = login.username ? { 'X-Registry-Auth': encoded.replaceAll('+', '-').replaceAll('/', '_') } : undefined;
  const downloaded = new Map();
  onProgress({ label: 'Contacting the registry' });
  const response = await request('/images/create', { method: 'POST', query: { fromImage }, headers });
  for await (const { id, status, error, progressDetail } of jsonLines(response)) {
    if (error) throw new Error(error);
    if (status?.startsWith('Status: ')) return toast(status.replace('Status: ', ''));
    if (progressDetail?.current) downloaded.set(id, progressDetail.current);
    const total = [...downloaded.values()].reduce((sum, layer) => sum + layer, 0);
    onProgress({ label: status === 'Extracting' ? 'Unpacking' : 'Downloading', detail: bytes(total) });
  }
  throw new Error('the connection was lost before the pull finished');
}

/** @type {(props: {onClose: () => void}) => View} */
function PullDialog({ onClose }) {
  const [name, setName] = useState('');
  const [isPrivate, setPrivate] = useState(false);
  const [username, setUsername] = useState('');
  const [password, setPassword] = useState('');
  const [progress, setProgress] = useState(/** @type {?object} */ (null));
  const submit = () =>
    pull(name.trim(), { username: isPrivate ? username : '', password }, setProgress).finally(() => setProgress(null));
  return html`<${FormDialog} title="Pull image" submit="Pull" disabled=${!name.trim()} onSubmit=${submit}
    onClose=${onClose}>
    <${TextField} label="Image" mono autocapitalize="off" value=${name} onInput=${setName}
      hint="For example nginx:1.27. Running services keep their image until you update them." />
    <${Checkbox} label="The registry requires a login" checked=${isPrivate} onChange=${setPrivate} />
    ${isPrivate && html`
      <${TextField} label="User name" required autocomplete="off" value=${username} onInput=${setUsername} />
      <${TextField} label="Password or token" type="password" required autocomplete="new-password" value=${password}
        onInput=${setPassword} />`}
    ${progress && html`<${Progress} ...${progress} />`}
  <//>`;
}

/** @type {(props: {onClose: () => void}) => View} */
function UploadDialog({ onClose }) {
  const [file, setFile] = useState(/** @type {?File} */ (null));
  const [share, setShare] = useState(/** @type {?number} */ (null));
  useLeaveGuard(share !== null);
  const load = async () => {
    if (!file) return;
    const response = await upload('/images/load', file, { query: { quiet: true }, onProgress: setShare });
    for await (const { error, stream } of jsonLines(response)) {
      if (error) throw new Error(error);
      if (stream) toast(stream.trim(), stream.startsWith('Warning') ? 'warning' : 'good');
    }
  };
  return html`<${FormDialog} title="Upload image" submit="Upload" disabled=${!file}
    onSubmit=${() => load().finally(() => setShare(null))} onClose=${onClose}>
    <${FileField} label="Image archive" hint="The output of docker save, or an OCI archive. It may be compressed."
      onChange=${([chosen]) => setFile(chosen)} />
    <${UploadProgress} share=${share} work="Unpacking" />
  <//>`;
}

/** @type {(image: Image) => View} */
function usage({ users, IsUnused, Containers }) {
  const reason = Containers > 0 ? count(Containers, 'container') : 'Kept for a rollback';
  return html`<${Users} names=${users} none=${IsUnused ? 'Unused' : reason} />`;
}

/** @type {(image: Image) => string} */
function holders({ Holders }) {
  const isEverywhere = nodes().every(({ id, role }) => role === 'witness' || Holders.includes(id));
  return isEverywhere ? 'All nodes' : Holders.map((id) => node(id)?.name ?? id).sort().join(', ');
}

/** @type {(props: {images: Image[], reload: () => unknown}) => View} */
function ImageList({ images, reload }) {
  const [search, setSearch] = useState('');
  /** @type {(image: Image) => View} */
  const name = (image) => html`<div>
    <div class="strong">${image.RepoTags[0] ?? image.name}</div>
    <div class="muted small mono">${shortId(image.Id)}</div>
    ${image.RepoTags.length > 1 && html`<details class="muted small">
      <summary>${count(image.RepoTags.length - 1, 'more tag')}</summary>
      ${image.RepoTags.slice(1).map((tag) => html`<div>${tag}</div>`)}
    </details>`}
  </div>`;
  /** @type {(image: Image) => View} */
  const removeButton = (image) => image.IsUnused && html`<${Button} changes kind="ghost" small icon="trash-2"
    label="Remove ${image.name}" onClick=${() => confirmRemoval(image).finally(reload)} />`;
  const columns = [
    { title: 'Image', cell: name, sort: (image) => image.name },
    { title: 'Source', cell: (image) => html`<${Tag}>${image.IsLocalOnly ? 'Only in this cluster' : 'Registry'}<//>` },
    { title: 'Used by', cell: usage },
    { title: 'Nodes', cell: holders },
    { title: 'Size', align: 'end', cell: (image) => bytes(image.Size), sort: (image) => image.Size },
    { title: 'Actions', actions: true, cell: removeButton },
  ];
  const rows = images.filter((image) => matches(search, image.name, image.Id, ...image.users));
  const empty = html`<${Empty} icon="package" title=${search ? 'No matching images' : 'No images yet'}>
    Deploying a stack pulls its images. You can also pull or upload one here.
  <//>`;
  return html`<${Card} title=${count(images.length, 'image')} flush
    actions=${html`<${SearchField} label="Search images" value=${search} onInput=${setSearch} />`}>
    <${Table} label="Images" rows=${rows} rowKey=${(image) => image.Id} columns=${columns} empty=${empty} />
  <//>`;
}

/** @type {() => View} */
export default function ImagesPage() {
  const resource = useResource(loadImages, [], { interval: INTERVAL });
  const [shown, setShown] = useState(/** @type {?{dialog: Function}} */ (null));
  const close = () => {
    setShown(null);
    resource.reload();
  };
  return html`
    <${PageHeader} title="Images" subtitle="Any node can run an image that another one holds">
      <${Button} changes icon="trash-2" disabled=${!resource.data?.images.some((image) => image.IsUnused)}
        onClick=${() => setShown({ dialog: PruneDialog })}>Remove unused<//>
      <${Button} changes icon="upload" onClick=${() => setShown({ dialog: UploadDialog })}>Upload image<//>
      <${Button} changes kind="primary" icon="download" onClick=${() => setShown({ dialog: PullDialog })}>Pull image<//>
    <//>
    <${Resource} of=${resource}>${({ images, unanswered }) => html`
      ${unanswered.length > 0 && html`<${Notice} tone="warning" title="Some images may be missing from this page">
        No response from ${unanswered.join(', ')}. Containers there may use images that are shown as unused.
      <//>`}
      <${ImageList} images=${images} reload=${resource.reload} />`}
    <//>
    ${shown && html`<${shown.dialog} images=${resource.data?.images} onClose=${close} />`}`;
}
