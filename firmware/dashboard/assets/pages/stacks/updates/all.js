// The updates of all applications, one row for each.

import { get, post } from '../../../lib/api.js';
import { useInstalledApps } from '../../../lib/apps.js';
import { applicationStacks } from '../../../lib/live.js';
import { href } from '../../../lib/router.js';
import { useUpdateChecks } from '../../../lib/updates.js';
import { AppIcon } from '../../../ui/app-icon.js';
import { Ago, Badge, Button, Card, Empty, ErrorState, html, PageHeader, Table, useResource } from '../../../ui.js';
import { Operations, useOperations } from '../operations.js';

/** @import {UpdateCheck} from '../../../lib/api-types.js' */
/** @import {InstalledApp} from '../../../lib/apps.js' */
/** @import {Status, View} from '../../../lib/types.js' */
/** @typedef {{name: string, app?: InstalledApp, check?: UpdateCheck, majorTag?: ?string}} Row */

/** @type {Record<UpdateCheck['State'], Status>} */
export const STATES = {
  current: { tone: 'good', label: 'Up to date' },
  outdated: { tone: 'warning', label: 'Update available' },
  pinned: { tone: 'neutral', label: 'Pinned to a digest' },
  unknown: { tone: 'neutral', label: 'Check failed' },
};

/** @type {(row: Row) => View} */
const application = ({ name, app }) => html`<div class="row">
  <${AppIcon} name=${app?.Title ?? name} entry=${app} />
  <a class="strong" href=${href('stacks', name, 'updates')}>${app?.Title ?? name}</a>
  ${app && app.Title.toLowerCase() !== name && html`<span class="muted small">${name}</span>`}
</div>`;

/** @type {(row: Row) => View} */
const action = ({ name, check }) => check?.State === 'outdated' && html`
  <${Button} small href=${href('stacks', name, 'updates')} label="Review the update of ${name}">Review<//>`;

/** @type {(props: {isAutomatic: boolean, onChange: () => unknown}) => View} */
function DailyCheck({ isAutomatic, onChange }) {
  const toggle = () => post('/bramble/settings', { 'apps.check-updates': isAutomatic ? '' : 'true' }).then(onChange);
  return html`<${Card} title="The daily check is ${isAutomatic ? 'on' : 'off'}"
    description="It contacts the stores and registries of your applications, and marks updates on the overview."
    actions=${html`<${Button} changes small onClick=${toggle}>${isAutomatic ? 'Turn off' : 'Check every day'}<//>`} />`;
}

/** Opening the page checks all applications. @type {() => View} */
export function AllUpdates() {
  const operations = useOperations(({ Kind }) => Kind === 'update' || Kind === 'rollback');
  const apps = useInstalledApps();
  const checks = useUpdateChecks();
  const services = useResource(async (signal) => {
    const found = await get('/bramble/stack-updates', { signal });
    await checks.reload();
    return found;
  }, [applicationStacks().map(({ revision }) => revision).join()]);
  const rows = applicationStacks().map(({ name }) => ({
    name,
    app: apps.find((app) => app.Stack === name),
    check: checks.data?.Applications.find((check) => check.Stack === name),
    majorTag: services.data?.find((service) => service.Stack === name && service.MajorTag)?.MajorTag,
  }));
  const unchecked = { tone: 'neutral', label: services.isLoading ? 'Checking…' : 'Not checked' };
  const columns = [
    { title: 'Application', cell: application },
    { title: 'State', cell: ({ check }) => html`<${Badge} ...${check ? STATES[check.State] : unchecked} />` },
    {
      title: 'Available',
      cell: ({ check, majorTag }) => check?.Versions.join(', ') || (majorTag && `Major version ${majorTag}`),
    },
    { title: 'Checked', wide: true, cell: ({ check }) => check && html`<${Ago} time=${check.CheckedAt} />` },
    { title: 'Update', actions: true, cell: action },
  ];
  const error = services.error ?? checks.error;
  return html`
    <${PageHeader} title="Updates" parents=${[{ label: 'Stacks', href: href('stacks') }]}>
      <${Button} icon="refresh-cw" busy=${services.isLoading} onClick=${services.reload}>Check again<//>
    <//>
    <${Operations} operations=${operations} />
    ${error && html`<${ErrorState} title="The check failed" error=${error} onRetry=${services.reload} />`}
    <${Card} flush>
      <${Table} label="Applications" rows=${rows} rowKey=${(row) => row.name} columns=${columns}
        empty=${html`<${Empty} icon="layers" title="No applications yet" />`} />
    <//>
    ${checks.data && html`<${DailyCheck} isAutomatic=${checks.data.IsAutomatic} onChange=${checks.reload} />`}`;
}
