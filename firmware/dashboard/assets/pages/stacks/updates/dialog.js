// Shows the plan of an update, and starts it.

import { post, url } from '../../../lib/api.js';
import { bytes, errorText, imageName, shortId } from '../../../lib/format.js';
import { afterTyping } from '../../../lib/hooks.js';
import { Checkbox, Facts, FormDialog, html, Notice, Resource, TextField, useResource, useState } from '../../../ui.js';
import { operationStarted } from '../operations.js';
import { dismissRollout } from '../progress.js';

/**
 * @typedef {import('../../../lib/types.js').View} View
 * @typedef {{Services?: string[], Tags?: Record<string, string>, App?: object}} Target
 * @typedef {{name: string, target: ?Target, isMajor?: boolean}} Selection There is no target while answers are missing.
 * @typedef {import('../../../lib/api-types.js').CheckpointVolume} Volume
 * @typedef {import('../../../lib/api-types.js').TrialPlan} Trial
 * @typedef {import('../../../lib/api-types.js').UpdatePlan} Plan
 */

/** @type {(image: string) => string} */
const describe = (image) => (image ? `${imageName(image)} (${shortId(image.split('@')[1] ?? 'no digest')})` : 'none');

/** @type {(props: Selection & {onClose: () => void, children?: View}) => View} */
export function UpdateDialog({ name, target, isMajor, onClose, children }) {
  const [choices, setChoices] = useState(/** @type {Record<string, boolean>} */ ({}));
  const [monitor, setMonitor] = useState('30');
  const [isManual, setManual] = useState(false);
  const [isAllowed, setAllowed] = useState(false);
  /** @type {(isIncluded: boolean) => string[]} */
  const chosen = (isIncluded) => Object.keys(choices).filter((volume) => choices[volume] === isIncluded);
  const request = { ...target, Options: { Include: chosen(true), Exclude: chosen(false) } };
  const plan = useResource(async (signal) => {
    if (target?.App) await afterTyping();
    return target && post(url`/bramble/stacks/${name}/trial-plan`, request, { signal });
  }, [JSON.stringify(request)]);
  /** @type {() => Promise<void>} */
  const start = async () => {
    const large = plan.data.Trial.Volumes.filter((volume) => volume.NeedsChoice).map((volume) => volume.Name);
    const Include = [...chosen(true), ...large];
    const Options = { ...request.Options, Include, ManualRollback: isManual, MonitorSeconds: Number(monitor) };
    const confirmed = { ...request, Options, Confirmed: plan.data.Images, AllowMountChanges: isAllowed };
    await post(url`/bramble/stacks/${name}/trial`, confirmed);
    dismissRollout();
    operationStarted();
  };
  /** @type {(trial: Trial) => View} */
  const settings = ({ Volumes, AsksBecause }) => html`
    <p>The whole stack is unavailable until it has restarted and passed its checks. ${AsksBecause || isManual
      ? `If it fails, you are asked before a rollback${AsksBecause ? `, because ${AsksBecause}` : ''}.`
      : 'If it fails, its images and data are restored automatically.'}</p>
    ${Volumes.map((volume) => html`<${VolumeChoice} volume=${volume}
      onChange=${(isIncluded) => setChoices({ ...choices, [volume.Name]: isIncluded })} />`)}
    ${!AsksBecause && html`<${Checkbox} label="Ask before rolling back" checked=${isManual} onChange=${setManual}
      hint="Choose this if the application uses a database outside the stack." />`}
    <${TextField} label="Seconds that it must pass its checks" type="number" min="1" max="86400" required
      value=${monitor} onInput=${setMonitor} />`;
  /** @type {(plan: Plan) => View} */
  const content = ({ Images, Trial: trial, MountChanges, Warnings }) => (trial ? html`
    <${Facts} items=${Images.map((it) => [it.Service, `${describe(it.Old)} → ${describe(it.New)}`])} />
    ${isMajor && html`<${Notice} tone="warning">This is a new major version. Read its upgrade notes first.<//>`}
    ${[...Warnings, ...trial.Warnings].map((text) => html`<${Notice} tone="warning">${errorText(text)}<//>`)}
    ${trial.IsRolling
      ? html`<p>The stack has no data. It gets a rolling update, which is rolled back if it fails.</p>`
      : settings(trial)}
    ${[trial.Obstacle, ...MountChanges].map((text) => text && html`<${Notice} tone="bad">${errorText(text)}<//>`)}
    ${MountChanges.length > 0 && html`<${Checkbox} label="Update although a service could start without its data"
      checked=${isAllowed} onChange=${setAllowed} />`}` : html`<p>The stack is up to date.</p>`);
  const isReady = plan.data?.Trial && !plan.data.Trial.Obstacle && (isAllowed || plan.data.MountChanges.length === 0);
  return html`<${FormDialog} wide title=${`Update ${name}`} submit="Update" disabled=${!isReady} onSubmit=${start}
    onClose=${onClose}>
    ${children}
    ${target ? html`<${Resource} of=${plan}>${content}<//>` : html`<p>Answer what is required to see the plan.</p>`}
  <//>`;
}

/** @type {(props: {volume: Volume, onChange: (isIncluded: boolean) => void}) => View} */
function VolumeChoice({ volume: { Name, Node, Bytes, Excluded, NeedsChoice }, onChange }) {
  const isIncluded = !Excluded.includes('.');
  const size = `${bytes(Bytes)} on ${Node}${Excluded.length > 0 ? `, without ${Excluded.join(', ')}` : ''}.`;
  const advice = NeedsChoice ? ' Leave it out only if it holds media and no database. Your choice is remembered.' : '';
  return html`<${Checkbox} label=${`Include ${Name} in the checkpoint`} checked=${isIncluded} onChange=${onChange}
    hint=${isIncluded ? size + advice : 'Rollbacks of this and later updates do not restore it.'} />`;
}
