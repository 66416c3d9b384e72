// Scales, restarts, updates, rolls back and removes a service.

import { del, get, post, url } from '../../lib/api.js';
import { count, imageName } from '../../lib/format.js';
import { servicesOf } from '../../lib/live.js';
import { href, navigate } from '../../lib/router.js';
import {
  Button, Checkbox, confirm, FormDialog, html, Menu, Notice, Resource, Tag, TextField, toast, useResource, useState,
} from '../../ui.js';
import { removeStack, startStack } from '../stacks/actions.js';
import { layerNote } from '../trash/layers.js';
import { forceUpdate, readService, updateService } from './spec.js';

/** @import {Service, View} from '../../lib/types.js' */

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
    await updateService(service.id, (spec) => Object.assign(spec.Mode.Replicated, { Replicas: replicas }));
    toast(`Scaling ${service.name} to ${count(replicas, 'replica')}.`);
  };
  return html`<${FormDialog} title=${`Scale ${service.name}`} submit="Scale" onSubmit=${scale} onClose=${onClose}
    danger=${splitsData} disabled=${!sources.data || Number.isNaN(replicas) || (splitsData && !isAccepted)}>
    <${TextField} label="Replicas" type="number" min="0" max="1000" required value=${text} onInput=${setText}
      hint=${stackHint(service)} error=${text && Number.isNaN(replicas) ? 'Enter a whole number, 0 or more.' : ''} />
    ${replicas === 0 && html`<${Notice}>With 0 replicas the service stops. Only its volumes are kept.<//>`}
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
    await updateService(service.id, (spec) => Object.assign(spec.TaskTemplate.ContainerSpec, { Image: image.trim() }));
    toast(`Set the image of ${service.name} to ${image.trim()}.`);
  };
  return html`<${FormDialog} title=${`Update the image of ${service.name}`} submit="Update" onSubmit=${update}
    onClose=${onClose} disabled=${!image.trim()}>
    <${TextField} label="Image" mono value=${image} onInput=${setImage} autocapitalize="none" spellcheck=${false}
      hint=${`Keep the name to get the newest image with this tag. ${stackHint(service)}`} />
    <p>${layerNote(Boolean(service.stack))} A rollback does not restore data that the new version has migrated.</p>
  <//>`;
}

/** @param {Service} service @returns {Promise<void>} */
export async function restart(service) {
  const isDone = await confirm({
    title: `Restart ${service.name}?`,
    message: `Its containers are replaced. Volumes are kept. ${layerNote(Boolean(service.stack))}`,
    action: 'Restart',
    danger: false,
    run: () => updateService(service.id, forceUpdate),
  });
  if (isDone) toast(`Restarting ${service.name}.`);
}

/** @param {Service} service @param {string} paths Separated by commas. @returns {Promise<void>} */
export async function labelDisposable(service, paths) {
  const isDone = await confirm({
    title: `Label the files of ${service.name} as disposable?`,
    message: `Its containers are replaced, and get the label bramble.disposable=${paths}. ${stackHint(service)}`,
    losses: [`Files that it writes to ${paths} from now on, whenever a container ends`],
    action: 'Label as disposable',
    run: () => updateService(service.id, ({ TaskTemplate: { ContainerSpec: container } }) => {
      container.Labels = { ...container.Labels, 'bramble.disposable': paths };
    }),
  });
  if (isDone) toast(`Labelled ${paths} as disposable.`);
}

/** @param {Service} service @returns {Promise<void>} */
export async function rollBack(service) {
  const { Spec, PreviousSpec, Version } = await readService(service.id);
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
  // The cluster deletes a stack's files and history with its last service.
  if (service.stack && servicesOf(service.stack).length === 1) {
    return removeStack(service.stack, `${service.name} is its last service, so the whole stack is removed.`);
  }
  const isDone = await confirm({
    title: `Remove ${service.name}?`,
    message: `Its named volumes are kept. ${layerNote(Boolean(service.stack))} ${stackHint(service)}`,
    losses: ['The service and its logs', 'Its temporary volumes'],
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
  const restartButton = html`<${Button} changes icon="rotate-cw" onClick=${() => restart(service)}>Restart<//>`;
  if (service.is_proxy) return html`<${Tag}>Managed by Bramble<//>${restartButton}`;
  const items = [
    { label: 'Update image', icon: 'package', onSelect: () => setDialog('image') },
    { label: 'Roll back', icon: 'undo-2', disabled: !service.can_roll_back, onSelect: () => rollBack(service) },
    { label: 'Remove', icon: 'trash-2', danger: true, onSelect: () => remove(service) },
  ];
  const scaleButton = html`<${Button} changes icon="copy-plus" onClick=${() => setDialog('scale')}>Scale<//>`;
  // Neither scaling nor a restart starts the tasks of a stopped stack.
  return html`
    ${service.is_stopped
      ? html`<${Button} changes icon="play" onClick=${() => startStack(service.stack ?? '')}>Start stack<//>`
      : [service.mode === 'replicated' && scaleButton, restartButton]}
    <${Menu} label=${`Actions for ${service.name}`} items=${items} />
    ${dialog === 'scale' && html`<${ScaleDialog} service=${service} onClose=${() => setDialog('')} />`}
    ${dialog === 'image' && html`<${ImageDialog} service=${service} onClose=${() => setDialog('')} />`}`;
}
