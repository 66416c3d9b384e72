// The page of one service.

import { get, url } from '../lib/api.js';
import { bytes, imageName } from '../lib/format.js';
import { service as findService } from '../lib/live.js';
import { conditionsOf } from '../lib/problems.js';
import { href } from '../lib/router.js';
import { replicas, serviceStatus } from '../lib/status.js';
import {
  Activity, Ago, Button, Card, Empty, Facts, html, Links, Notice, PageHeader, Problems, Resource, Survival, Tabs,
  useResource,
} from '../ui.js';
import { VolumeLinks } from './files/volumes.js';
import { ServiceActions } from './services/actions.js';
import { CPU, MEMORY, UsageCharts } from './services/charts.js';
import { Configuration } from './services/configuration.js';
import { ServiceLogs } from './services/logs.js';
import { Exits, Tasks } from './services/tasks.js';
import { TerminalTab } from './services/terminal-tab.js';
import { Why } from './services/why.js';

/** @import {Service, View} from '../lib/types.js' */

const TABS = {
  overview: 'Overview', logs: 'Logs', files: 'Files', terminal: 'Terminal', configuration: 'Configuration',
};
/** A paused update is a problem, for as long as it matters. */
const UPDATES = {
  updating: { tone: 'busy', title: 'Updating' },
  rollback_started: { tone: 'busy', title: 'Rolling back' },
  rollback_completed: { tone: 'neutral', title: 'The last update was rolled back' },
};
const STACKS = { label: 'Stacks', href: href('stacks') };

/** @param {{service: Service, details?: Record<string, any>}} props @returns {View} */
function Overview({ service, details }) {
  const limit = details?.Spec.TaskTemplate.Resources?.Limits?.MemoryBytes;
  const measures = [
    { ...CPU, detail: 'of one core' },
    { ...MEMORY, detail: limit && `limit ${bytes(limit)} per task` },
  ];
  const update = UPDATES[service.update?.state ?? ''];
  const problems = conditionsOf(({ id }) => id === service.id);
  return html`
    <${Problems} detailed problems=${problems} />
    ${update && html`<${Notice} ...${update} />`}
    <div class="split">
      <${Card} title="Status">
        <div class="column"><${Why} id=${service.id} isExplained=${problems.length > 0} /></div>
      <//>
      <${Card} title="Details"><${Facts} items=${[
        ['Replicas', `${replicas(service)}${service.mode.startsWith('global') ? ', one per node' : ''}`],
        ['Address', html`<span class="or-dash"><${Links} services=${[service]} /></span>`],
        ['If a node fails', html`<${Survival} services=${[service]} />`],
        ['Last change', details && html`<${Ago} time=${details.UpdatedAt} />`],
      ]} /><//>
    </div>
    <${UsageCharts} path=${url`/bramble/services/${service.id}/usage`} measures=${measures} />
    <${Tasks} service=${service} />
    <${Exits} service=${service} />
    <${Card} title="Activity"><${Activity} serviceIds=${[service.id]} limit=${6} /><//>`;
}

/** @param {{service: Service, tab: string}} props @returns {View} */
function ServicePage({ service, tab }) {
  const details = useResource((signal) => get(url`/services/${service.id}`, { signal }), [], { interval: 5000 });
  const parents = service.stack ? [STACKS, { label: service.stack, href: href('stacks', service.stack) }] : [STACKS];
  const tabs = Object.entries(TABS).map(([id, label]) => ({ id, label, href: href('services', service.name, id) }));
  return html`
    <${PageHeader} title=${service.name} subtitle=${imageName(service.image)} parents=${parents}
      status=${serviceStatus(service)}>
      <${ServiceActions} service=${service} />
    <//>
    <${Tabs} label="Service" current=${tab} tabs=${tabs} />
    ${tab === 'overview' && html`<${Overview} service=${service} details=${details.data} />`}
    ${tab === 'logs' && html`<${ServiceLogs} services=${[service]} name=${service.name} />`}
    ${tab === 'files' && html`<${VolumeLinks} services=${[service]} />`}
    ${tab === 'terminal' && html`<${TerminalTab} service=${service} />`}
    ${tab === 'configuration' && html`
      <${Resource} of=${details}>${(data) => html`<${Configuration} service=${service} details=${data} />`}<//>`}`;
}

/** @param {import('../lib/router.js').PageProps} props @returns {View} */
export default function Services({ path: [name, tab] }) {
  const service = findService(name);
  if (service) {
    return html`<${ServicePage} key=${service.id} service=${service}
      tab=${Object.hasOwn(TABS, tab) ? tab : 'overview'} />`;
  }
  return html`
    <${PageHeader} title=${name ?? 'Service'} parents=${[STACKS]} />
    <${Card}><${Empty} title="Service not found" actions=${html`<${Button} href=${STACKS.href}>Show stacks<//>`}>
      It may have been removed.
    <//><//>`;
}
