// Shows the plan for a stack's protection, and plans again after each choice.

import { get, post, url } from '../../../lib/api.js';
import { bytes, capitalize, duration, errorText } from '../../../lib/format.js';
import { afterTyping } from '../../../lib/hooks.js';
import { clusterZone, initialZone, servicesOf } from '../../../lib/live.js';
import { protection, protectionOf } from '../../../lib/protection.js';
import {
  Checkbox, ErrorState, Facts, FormDialog, html, Loading, Notice, SelectField, useRef, useResource, useState,
} from '../../../ui.js';
import {
  AUTOMATIC, describeRetention, describeSchedule, PolicyScheduleField, scheduleLabel,
} from '../../storage/schedule.js';
import { TargetField } from '../../storage/target.js';
import { protect } from './runs.js';

/** @import {View} from '../../../lib/types.js' */
/**
 * @typedef {import('../../../lib/api-types.js').PlannedData} PlannedData
 * @typedef {import('../../../lib/api-types.js').ProtectionPlan} Plan
 * @typedef {{mounts: Map<string, string>, replicate: ?boolean, schedule: ?string, target: ?string}} Choices
 *   What is null or absent stays as it was.
 */

const TURNED_OFF = 'it is turned off';
const TREATMENTS = [
  { value: 'include', label: 'Protect it' },
  { value: 'cache', label: 'Cache: need not be kept' },
  { value: 'exclude', label: 'Exclude: no copy, no backup' },
];

/** The API's advice names options of the CLI. @type {(text: string) => string} */
const advice = (text) => errorText(text
  .replace('leave media out with --exclude, or use --no-replication', 'exclude media, or turn off the second copy')
  .replace('name a disk or share with --to', 'store them on a disk or share'));

/** @type {(choices: Choices) => object} */
function requestOf({ mounts, replicate, schedule, target }) {
  /** @type {(treatment: string) => string[]} */
  const named = (treatment) => [...mounts.keys()].filter((name) => mounts.get(name) === treatment);
  return {
    Backup: { Schedule: schedule?.trim(), TimeZone: schedule === null ? null : initialZone(), Target: target?.trim() },
    Replicate: replicate,
    Exclude: named('exclude'),
    Caches: named('cache'),
    Include: named('include'),
  };
}

/** @type {(item: PlannedData) => string} */
function outcomeOf({ Action, Bytes, Size, IsPartial }) {
  const bound = IsPartial ? 'at least ' : '';
  return {
    replicate: `${bound}${bytes(Bytes)}, replicated in ${bound}${bytes(Size)} and backed up`,
    replicated: 'already replicated, and backed up',
    backup: `${bound}${bytes(Bytes)}, only backed up`,
    exclude: 'lost with its node',
    cache: 'starts empty on another node',
  }[Action] ?? Action;
}

/** @type {(props: {item: PlannedData, chosen?: string, onChange: (treatment: string) => void}) => View} */
function MountField({ item, chosen, onChange }) {
  const planned = ['cache', 'exclude'].includes(item.Action) ? item.Action : 'include';
  return html`<${SelectField} label=${item.Name} value=${chosen ?? planned} options=${TREATMENTS} onChange=${onChange}
    disabled=${item.Action === 'replicated'}
    hint="${item.Node ? `On ${item.Node}` : 'Not created'}: ${outcomeOf(item)}." />`;
}

/** @type {(props: {plan: Plan}) => View} */
function Failover({ plan: { ReplicationUnavailable: reason, Ties, SecondNode } }) {
  if (reason) {
    return html`<${Notice} tone="warning" title="Only backups are set up">
      ${reason !== TURNED_OFF && `${errorText(`replication is unavailable: ${reason}`)} `}
      The stack does not fail over, and the loss of its node loses the changes since the last backup.
    <//>`;
  }
  if (Ties.length === 0) {
    return SecondNode && html`<${Notice} tone="good" title="It will fail over to ${SecondNode}" />`;
  }
  return html`<${Notice} tone="warning" title="It will still not fail over">
    <ul>${Ties.map((tie) => html`<li>${errorText(tie)}</li>`)}</ul>
  <//>`;
}

/** `zone` is null if it is not known. @type {(props: {plan: Plan, zone: ?string}) => View} */
function Effects({ plan, zone }) {
  const { Items, SecondNode, Schedule, Target, DowntimeSeconds, SyncSeconds, Refusal } = plan;
  const space = Items.reduce((sum, it) => sum + it.Size, 0);
  const isPartial = Items.some((item) => item.IsPartial && item.Size > 0);
  const estimate = isPartial ? 'at least' : 'about';
  const when = zone ? describeSchedule(Schedule, zone) : scheduleLabel(Schedule);
  const movesPaths = Items.some((it) => it.Size > 0 && it.Name.startsWith('/'));
  const beside = Items.find((it) => it.Action === 'backup' && Target === `${it.Node}/backups:`);
  return html`
    <${Facts} items=${[
      ['Second copy', SecondNode ? `On ${SecondNode}` : 'None'],
      space > 0 && ['Space', `${isPartial ? 'At least ' : ''}${bytes(space)} on each of two nodes`],
      space > 0 && ['In sync after', `${capitalize(estimate)} ${duration(1000 * SyncSeconds)}`],
      ['Downtime', DowntimeSeconds > 0 ? `One stop of ${estimate} ${duration(1000 * DowntimeSeconds)}` : 'None'],
      ['Backups', Target ? `${when}, to ${Target}` : 'None'],
      plan.Backups && ['Why', capitalize(plan.Backups.Reason)],
      plan.Backups && ['Keeps', describeRetention(plan.Backups.Retention)],
    ]} />
    ${movesPaths && html`<${Notice} title="Directories move into volumes">
      The originals stay on their node, but are no longer used. Changing them has no effect.
    <//>`}
    ${beside && html`<${Notice} tone="warning">Losing ${beside.Node} would lose both the data and its backups.<//>`}
    ${Refusal
      ? html`<${Notice} tone="bad" title="This plan cannot be applied">${advice(Refusal)}<//>`
      : html`<${Failover} plan=${plan} />`}`;
}

/** The labels of a service with its own schedule, which overrides a policy's. @type {(name: string) => Promise<any>} */
async function ownSchedule(name) {
  const services = await Promise.all(servicesOf(name).map(({ id }) => get(url`/services/${id}`)));
  return services.map(({ Spec }) => Spec.Labels ?? {}).find((labels) => 'bramble.backup' in labels) ?? null;
}

/**
 * `shown` is the last plan that succeeded, so that a rejected choice can be corrected.
 * @type {(name: string, request: object) => import('../../../lib/hooks.js').Resource<Plan> & {shown?: Plan}}
 */
function usePlan(name, request) {
  const shown = useRef(/** @type {Plan | undefined} */ (undefined));
  const resource = useResource(async (signal) => {
    // A plan measures the data.
    if (shown.current) await afterTyping();
    return post(url`/bramble/stacks/${name}/protection-plan`, request, { signal });
  }, [JSON.stringify(request)]);
  shown.current = resource.data ?? shown.current;
  return { ...resource, shown: shown.current };
}

/** @type {(props: {name: string, onClose: () => void}) => View} */
export function ProtectDialog({ name, onClose }) {
  const initial = { mounts: new Map(), replicate: null, schedule: null, target: null };
  const [choices, setChoices] = useState(/** @type {Choices} */ (initial));
  const [{ isProtected, inherited }] = useState({
    isProtected: protectionOf(name)?.IsProtected,
    inherited: protection().data?.Default,
  });
  const request = requestOf(choices);
  const { data, shown, error, reload } = usePlan(name, request);
  const labels = useResource(() => ownSchedule(name)).data;
  /** @type {(changes: Partial<Choices>) => void} */
  const choose = (changes) => setChoices((current) => ({ ...current, ...changes }));
  const inheritedZone = isProtected ? null : (inherited?.TimeZone || clusterZone());
  const chosenZone = choices.schedule === null ? inheritedZone : initialZone() || clusterZone();
  const zone = labels ? (labels['bramble.time-zone'] || clusterZone()) : chosenZone;
  const mayReplicate = choices.replicate !== null || ['', TURNED_OFF].includes(shown?.ReplicationUnavailable ?? '');
  const unchanged = isProtected ? 'As before' : inherited?.Target && `As for all applications: ${inherited.Target}`;
  const submit = shown?.DowntimeSeconds ? 'Stop once and protect' : 'Protect';
  return html`<${FormDialog} title="Protect ${name}" submit=${submit} wide onClose=${onClose}
    disabled=${!data || Boolean(error || data.Refusal)} onSubmit=${() => protect(name, request)}>
    <div class="split">
      ${shown && html`<section class="column" aria-label="Choices">
        ${shown.Items.length === 0 && html`<p>It keeps no data on a node. Volumes that you add later are covered.</p>`}
        ${shown.Items.map((item) => html`<${MountField} key="${item.Node} ${item.Name}" item=${item}
          chosen=${choices.mounts.get(item.Name)}
          onChange=${(treatment) => choose({ mounts: new Map(choices.mounts).set(item.Name, treatment) })} />`)}
        ${mayReplicate && html`<${Checkbox} label="Keep a second copy on another node"
          checked=${choices.replicate ?? !shown.ReplicationUnavailable}
          onChange=${(replicate) => choose({ replicate })} />`}
        ${labels ? html`<p class="muted">Its own labels set the backup schedule and target.</p>` : html`
          <${TargetField} value=${choices.target} inherited=${unchanged} onChange=${(target) => choose({ target })} />
          ${(shown.Schedule || choices.schedule !== null) && html`<${PolicyScheduleField}
            value=${choices.schedule ?? (shown.Backups?.IsAutomatic ? AUTOMATIC : shown.Schedule)}
            onChange=${(schedule) => choose({ schedule })} />`}`}
      </section>`}
      <section class="column" aria-label="Plan" aria-live="polite">
        ${error && html`<${ErrorState} title="Planning failed" error=${error} onRetry=${reload} />`}
        ${!error && (data ? html`<${Effects} plan=${data} zone=${zone} />` : html`<${Loading} label="Planning…" />`)}
      </section>
    </div>
  <//>`;
}
