// Scales, restarts, updates, rolls back and removes a service.

import { del, get, post, url } from '../../lib/api.js';
import { count, imageName, sentence } from '../../lib/format.js';
import { href, navigate } from '../../lib/router.js';
import {
  Button, Checkbox, confirm, FormDialog, html, Menu, Notice, Resource, Tag, TextField, toast, useResource, useState,
} from '../../ui.js';

/** @import {Service, View} from '../../lib/types.js' */

/**
 * Edits the current specification. The update is rejected if another client changes it in between.
 * @param {Service} service @param {(spec: Record<string, any>) => void} edit @returns {Promise<void>}
 */
async function updateService(service, edit) {
  const { Spec, Version } = await get(url`/services/${service.id}`);
  edit(Spec);
  const { Warnings } = await post(url`/services/${service.id}/update?version=${Version.Index}`, Spec);
  for (const warning of Warnings ?? []) toast(sentence(warning), 'warning');
}

/** @param {Service} service @returns {string} */
function stackHint({ stack }) {
  return stack ? `This does not change the Compose file, so the next deployment of ${stack} undoes it.` : '';
}

/** @param {{service: Service, onClose: () => void}} props @returns {View} */
function ScaleDialog({ service, onClose }) {
  const [text, setText] = useState(String(service.desired));
  const [isAccepted, setAccepted] = useState(false);
  const sources = useResource((signal) => get(url`/bramble/services/${service.id}/data`, { signal }), []);
  const replicas = /^\d+$/.test(text) ? Number(text) : Number.NaN;
  const splitsData = replicas > Math.max(1, service.desired) && sources.data?.length > 0;
  /** @returns {Promise<void>} */
  const scale = async () => {
    await updateService(service, (spec) => Object.assign(spec.Mode.Replicated, { Replicas: replicas }));
    toast(`Scaling ${service.name} to ${count(replicas, 'replica')}.`);
  };
  return html`<${FormDialog} title=${`Scale ${service.name}`} submit="Scale" onSubmit=${scale} onClose=${onClose}
    danger=${splitsData} disabled=${!sources.data || Number.isNaN(replicas) || (splitsData && !isAccepted)}>
    <${TextField} label="Replicas" type="number" min="0" max="1000" required value=${text} onInput=${setText}
      hint=${stackHint(service)} error=${text && Number.isNaN(replicas) ? 'Enter a whole number, 0 or more.' : ''} />
    ${replicas === 0 && html`<${Notice}>With 0 replicas the service stops. Its volumes are kept.<//>`}
    <${Resource} of=${sources}>${(names) => splitsData && html`
      <${Notice} tone="warning" title=${`${service.name} keeps data in ${names.join(', ')}`}>
        A replica on another node gets a separate, empty copy. Replicas on one node write to the same files,
        ${' '}which can corrupt a database.
      <//>
      <${Checkbox} label="Add replicas anyway" checked=${isAccepted} onChange=${setAccepted} />`}
    <//>
  <//>`;
}

/** @param {{service: Service, onClose: () => void}} props @returns {View} */
function ImageDialog({ service, onClose }) {
  const [image, setImage] = useState(imageName(service.image));
  /** @returns {Promise<void>} */
  const update = async () => {
    await updateService(service, (spec) => Object.assign(spec.TaskTemplate.ContainerSpec, { Image: image.trim() }));
    toast(`Set the image of ${service.name} to ${image.trim()}.`);
  };
  return html`<${FormDialog} title=${`Update the image of ${service.name}`} submit="Update" onSubmit=${update}
    onClose=${onClose} disabled=${!image.trim()}>
    <${TextField} label="Image" mono value=${image} onInput=${setImage} autocapitalize="none" spellcheck=${false}
      hint=${`Keep the name to get the newest image with this tag. ${stackHint(service)}`} />
  <//>`;
}

/** @param {Service} service @returns {Promise<void>} */
async function restart(service) {
  const isDone = await confirm({
    title: `Restart ${service.name}?`,
    message: 'Its containers are replaced. Volumes are kept, and files written outside them are lost.',
    action: 'Restart',
    danger: false,
    run: () => updateService(service, ({ TaskTemplate }) => {
      TaskTemplate.ForceUpdate = (TaskTemplate.ForceUpdate ?? 0) + 1;
    }),
  });
  if (isDone) toast(`Restarting ${service.name}.`);
}

/** @param {Service} service @returns {Promise<void>} */
async function rollBack(service) {
  const { Spec, PreviousSpec, Version } = await get(url`/services/${service.id}`);
  if (!PreviousSpec) throw new Error(`${service.name} has no previous version`);
  const image = imageName(PreviousSpec.TaskTemplate.ContainerSpec.Image);
  const replicas = PreviousSpec.Mode.Replicated?.Replicas;
  const scale = replicas === undefined ? '' : ` and ${count(replicas, 'replica')}`;
  const isDone = await confirm({
    title: `Roll back ${service.name}?`,
    message: `It returns to its previous settings, with the image ${image}${scale}. Its data is not rolled back.`,
    action: 'Roll back',
    danger: false,
    run: () => post(url`/services/${service.id}/update?version=${Version.Index}&rollback=previous`, Spec),
  });
  if (isDone) toast(`Rolling back ${service.name}.`);
}

/** @param {Service} service @returns {Promise<void>} */
async function remove(service) {
  const isDone = await confirm({
    title: `Remove ${service.name}?`,
    message: `Its named volumes are kept. ${stackHint(service)}`,
    losses: ['The service and its logs', 'Files that its containers wrote outside named volumes and bind mounts'],
    action: 'Remove service',
    run: () => del(url`/services/${service.id}`),
  });
  if (!isDone) return;
  toast(`Removed ${service.name}.`);
  navigate(href('stacks'));
}

/** @param {{service: Service}} props @returns {View} */
export function ServiceActions({ service }) {
  const [dialog, setDialog] = useState('');
  const restartButton = html`<${Button} icon="rotate-cw" onClick=${() => restart(service)}>Restart<//>`;
  if (service.is_proxy) return html`<${Tag}>Managed by Bramble<//>${restartButton}`;
  const items = [
    { label: 'Update image', icon: 'package', onSelect: () => setDialog('image') },
    { label: 'Roll back', icon: 'undo-2', disabled: !service.can_roll_back, onSelect: () => rollBack(service) },
    { label: 'Remove', icon: 'trash-2', danger: true, onSelect: () => remove(service) },
  ];
  return html`
    ${service.mode === 'replicated' && html`<${Button} icon="copy-plus" onClick=${() => setDialog('scale')}>Scale<//>`}
    ${restartButton}
    <${Menu} label=${`Actions for ${service.name}`} items=${items} />
    ${dialog === 'scale' && html`<${ScaleDialog} service=${service} onClose=${() => setDialog('')} />`}
    ${dialog === 'image' && html`<${ImageDialog} service=${service} onClose=${() => setDialog('')} />`}`;
}
