// The page of one stack.

import { get, post, url } from '../../lib/api.js';
import { useInstalledApp } from '../../lib/apps.js';
import { count } from '../../lib/format.js';
import { servicesOf, stacks } from '../../lib/live.js';
import { href, navigate } from '../../lib/router.js';
import { stackStatus } from '../../lib/status.js';
import { StackIcon } from '../../ui/app-icon.js';
import { reportingErrors } from '../../ui/toasts.js';
import { Button, Empty, html, Loading, Menu, PageHeader, Tabs, useEffect, useState } from '../../ui.js';
import { VolumeLinks } from '../files/volumes.js';
import { ServiceLogs } from '../services/logs.js';
import { removeStack, restartStack, startStack, stopStack, uninstall } from './actions.js';
import { StackBackups } from './backups.js';
import { History } from './history.js';
import { Operations, useOperations } from './operations.js';
import { PlanDialog } from './plan.js';
import { dismissRollout, RolloutProgress, revisionOf, rolloutOf, track } from './progress.js';
import { Summary } from './summary.js';
import { Updates } from './updates.js';

/** @typedef {import('./plan.js').Planned & {revision: number}} Rollback */

const PARENTS = [{ label: 'Stacks', href: href('stacks') }];
const TABS = {
  overview: 'Overview', logs: 'Logs', files: 'Files', history: 'History', backups: 'Backups', updates: 'Updates',
};

/**
 * @param {{name: string, tab: string, rollsBack: boolean}} props
 * @returns {import('../../lib/types.js').View}
 */
export function StackPage({ name, tab, rollsBack }) {
  const [rollback, setRollback] = useState(/** @type {Rollback | null} */ (null));
  const stack = stacks().find((it) => it.name === name);
  const app = useInstalledApp(name);
  const rollout = rolloutOf(name);
  const operations = useOperations(({ Stacks }) => Stacks.includes(name));
  // A new stack reaches the live state after its deployment returns. Leaving the page or a removal ends the progress.
  useEffect(() => (stack ? dismissRollout : undefined), [Boolean(stack)]);
  /** @type {(chosen?: number) => Promise<void>} */
  const planRollback = async (chosen) => {
    const earlier = chosen ? [] : (await get(url`/bramble/stacks/${name}/history`)).slice(0, -1);
    const revision = chosen ?? earlier.findLast((row) => row.Outcome !== 'failed')?.Revision;
    const query = { revision, base: revisionOf(name) };
    const plan = await get(url`/bramble/stacks/${name}/rollback-plan`, { query: { revision } });
    const apply = () => track(name, 'Rollback', () => post(url`/bramble/stacks/${name}/rollback`, null, { query }));
    setRollback({ revision, plan, apply });
  };
  useEffect(() => {
    if (rollsBack) navigate(href('stacks', name), { replace: true }).then(() => reportingErrors(planRollback));
  }, [rollsBack]);
  if (!stack) {
    const missing = html`<${Empty} icon="layers" title="Stack not found">
      It may have been removed. Any backups of it are under <a href="#/storage?tab=backups">Storage</a>.
    <//>`;
    const isExpected = rollout || !operations || operations.some(({ State }) => State === 'running');
    return html`
      <${PageHeader} title=${name} parents=${PARENTS} />
      <${Operations} operations=${operations} />
      ${isExpected ? html`<${Loading} />` : missing}`;
  }
  if (stack.shared_folder) {
    return html`
      <${PageHeader} title="Backups of ${stack.shared_folder}" parents=${[{ label: 'Files', href: href('shared') }]} />
      <${Operations} operations=${operations} />
      <${StackBackups} name=${name} />`;
  }
  const services = servicesOf(name);
  const epoch = `${stack.revision} ${operations?.some(({ State }) => State === 'running') ?? false}`;
  const current = Object.hasOwn(TABS, tab) ? tab : 'overview';
  const tabs = Object.entries(TABS).map(([id, label]) => ({ id, label, href: href('stacks', name, id) }));
  const restart = !stack.is_stopped && { label: 'Restart', icon: 'rotate-cw', onSelect: () => restartStack(name) };
  const removal = app
    ? { label: 'Uninstall', onSelect: async () => (await uninstall(app)) && navigate(href()) }
    : { label: 'Remove stack', onSelect: () => removeStack(name) };
  const remove = { ...removal, icon: 'trash-2', danger: true };
  return html`
    <${PageHeader} title=${name} parents=${PARENTS} status=${stackStatus(name)}
      icon=${html`<${StackIcon} name=${name} />`}
      subtitle=${count(services.length, 'service') + (stack.revision ? ` · revision ${stack.revision}` : '')}>
      ${stack.is_stopped
        ? html`<${Button} changes icon="play" onClick=${() => startStack(name)}>Start<//>`
        : html`<${Button} changes icon="square" onClick=${() => stopStack(name)}>Stop<//>`}
      <${Button} changes kind="primary" icon="pencil" href=${href('stacks', name, 'edit')}>Edit<//>
      <${Menu} label=${`Actions for ${name}`} items=${[restart, remove]} />
    <//>
    ${rollout && html`<${RolloutProgress} key=${rollout.since} rollout=${rollout} onRollBack=${planRollback} />`}
    <${Operations} operations=${operations} />
    <${Tabs} label="Stack" current=${current} tabs=${tabs} />
    ${current === 'overview' && html`<${Summary} name=${name} />`}
    ${current === 'logs' && html`<${ServiceLogs} services=${services} name=${name} />`}
    ${current === 'files' && html`<${VolumeLinks} services=${services} />`}
    ${current === 'history' && html`<${History} name=${name} onRollBack=${planRollback} />`}
    ${current === 'backups' && html`<${StackBackups} name=${name} />`}
    ${current === 'updates' && html`<${Updates} name=${name} epoch=${epoch} />`}
    ${rollback && html`<${PlanDialog} title=${`Roll back to revision ${rollback.revision}`} submit="Roll back"
      plan=${rollback.plan} onApply=${rollback.apply} onClose=${() => setRollback(null)}>
      <p>This restores the revision's files, images, secrets and configs. It does not restore data in volumes.</p>
    <//>`}`;
}
