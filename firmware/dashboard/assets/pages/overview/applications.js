// The applications: each stack, and each service that belongs to none.

import { useInstalledApps } from '../../lib/apps.js';
import { compareText } from '../../lib/format.js';
import { applicationStacks, services, servicesOf } from '../../lib/live.js';
import { href } from '../../lib/router.js';
import { serviceStatus, stackStatus } from '../../lib/status.js';
import { useUpdateChecks } from '../../lib/updates.js';
import { useOperations } from '../stacks/operations.js';

/** @import {OperationStatus} from '../../lib/api-types.js' */
/** @import {InstalledApp} from '../../lib/apps.js' */
/** @import {Service, Status} from '../../lib/types.js' */
/**
 * @typedef {object} Application
 * @property {string} name
 * @property {string} title
 * @property {string} link Its page on the dashboard.
 * @property {Status} status
 * @property {Service[]} services
 * @property {boolean} [isStack]
 * @property {InstalledApp} [app] Present if it came from a store.
 * @property {boolean} [hasUpdate]
 * @property {string} [failure] The kind of its last operation, if that was an update or uninstall that failed.
 */

/** @type {Partial<Record<OperationStatus['Kind'], string>>} */
const ACTIVITIES = { update: 'Updating', restore: 'Restoring', uninstall: 'Uninstalling' };

/** An operation stops and starts services on purpose. @type {(name: string, operation?: OperationStatus) => Status} */
function statusDuring(name, operation) {
  if (operation?.State !== 'running') return stackStatus(name);
  if (operation.Question) return { tone: 'warning', label: 'Needs a decision' };
  return { tone: 'busy', label: ACTIVITIES[operation.Kind] ?? '' };
}

/** Sorted by title. @type {() => Application[]} */
export function useApplications() {
  const apps = useInstalledApps();
  const checks = useUpdateChecks().data?.Applications ?? [];
  const operations = useOperations(({ Kind }) => Kind in ACTIVITIES) ?? [];
  const ofStacks = applicationStacks().map(({ name }) => {
    const app = apps.find(({ Stack }) => Stack === name);
    const isOnlyOne = apps.filter(({ Title }) => Title === app?.Title).length === 1;
    const operation = operations.find(({ Stacks }) => Stacks.includes(name));
    return {
      name,
      title: app && isOnlyOne ? app.Title : name,
      link: href('stacks', name),
      status: statusDuring(name, operation),
      services: servicesOf(name),
      isStack: true,
      app,
      hasUpdate: checks.some(({ Stack, State }) => Stack === name && State === 'outdated'),
      failure: operation?.State === 'failed' && operation.Kind !== 'restore' ? operation.Kind : undefined,
    };
  });
  const ofServices = services().filter((service) => !service.stack && !service.is_proxy).map((service) => ({
    name: service.name,
    title: service.name,
    link: href('services', service.name),
    status: serviceStatus(service),
    services: [service],
  }));
  return [...ofStacks, ...ofServices].sort((one, other) => compareText(one.title, other.title));
}
