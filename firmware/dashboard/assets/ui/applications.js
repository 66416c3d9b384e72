// The links of an application, and whether it would survive the loss of a node.

import { get } from '../lib/api.js';
import { urlHost } from '../lib/format.js';
import { isCurrent, node, nodes, services, tasks, tasksOf } from '../lib/live.js';
import { href } from '../lib/router.js';
import { serviceStatus } from '../lib/status.js';
import { useEffect, useState } from '../vendor/hooks.mjs';
import { computed, signal } from '../vendor/signals.mjs';
import { Button } from './buttons.js';
import { Dialog } from './dialogs.js';
import { Badge, Tag } from './feedback.js';
import { html, Icon } from './html.js';

/** @import {SurvivalVerdict} from '../lib/api-types.js' */
/** @import {Port, Service, Status, View} from '../lib/types.js' */
/** @typedef {import('../lib/api-types.js').Survival} Outcome */

const HTTPS_PORTS = [443, 8443, 9443];
/** SSH, SMTP, DNS, SMB, MQTT and databases. */
const NON_HTTP_PORTS = [22, 25, 53, 139, 445, 1883, 3306, 5432, 6379, 8883, 27017];
const LINK_LIMIT = 4;
const VPN_DOMAIN = 'bramble.internal';

// A rehearsal occupies the leader, so it is repeated only when tasks or nodes change, or the result is old.
const REHEARSAL_INTERVAL = 3000;
const REHEARSAL_MAX_AGE = 15000;

/** Worst first. @type {Record<SurvivalVerdict, Status>} */
const VERDICTS = {
  loses_data: { tone: 'warning', label: 'Fails over without data' },
  stops: { tone: 'neutral', label: 'Stops on node loss' },
  needs_image: { tone: 'warning', label: 'Failover needs a pull' },
  unknown: { tone: 'neutral', label: 'Failover unknown' },
  survives: { tone: 'good', label: 'Survives node loss' },
};

/** A device on the VPN cannot resolve `.local`, whose certificate also names no other host. @type {(route: string) => string} */
function reachable(route) {
  const { hostname, protocol, port } = new URL(route);
  if (location.hostname !== VPN_DOMAIN || !hostname.endsWith('.local')) return route;
  return `http://${hostname.replace(/local$/, VPN_DOMAIN)}${protocol === 'http:' && port ? `:${port}` : ''}`;
}

/** @type {(service: Service, port: Port) => {label: string, url?: string}} */
function portLink(service, { published, target, protocol }) {
  if (protocol !== 'tcp' || NON_HTTP_PORTS.includes(target)) return { label: `${published}/${protocol}` };
  const scheme = HTTPS_PORTS.includes(target) || published === 443 ? 'https' : 'http';
  // A port in host mode is open only on the nodes that run the service.
  const task = tasksOf(service.id).find((it) => it.desired === 'running');
  const address = service.host_ports?.includes(published) && node(task?.board)?.addresses[0];
  const host = address ? urlHost(address) : location.hostname;
  return { label: `Port ${published}`, url: `${scheme}://${host}:${published}` };
}

/** @type {(service: Service) => {label: string, url?: string}[]} */
export const portLinks = (service) => service.ports.filter((it) => it.published).map((it) => portLink(service, it));

/**
 * The address at which an application responds now: its name, or without a proxy its port. Empty if it has none.
 * @type {(members: Service[], app?: import('../lib/apps.js').InstalledApp) => string}
 */
export function addressOf(members, app) {
  /** @type {(address: string) => boolean} */
  const isOwn = (address) => address.split(/[/:]+/)[1] === app?.Host;
  /** @type {(service: Service) => string | undefined} */
  const portOf = (service) => portLinks(service).find((link) => link.url)?.url;
  const routed = members.filter((service) => service.urls?.length);
  const main = routed.find((service) => service.urls.some(isOwn)) ?? routed[0] ?? members.find(portOf);
  if (!main?.running) return '';
  const hasProxy = services().some((service) => service.is_proxy && service.running > 0);
  const route = hasProxy && (main.urls?.find(isOwn) ?? main.urls?.[0]);
  const base = route ? reachable(route) : portOf(main);
  // The slash keeps a store's path from extending the host name.
  return base ? `${base.replace(/\/$/, '')}/${app?.Path.replace(/^\//, '') ?? ''}` : '';
}

/** The ingress names of each service, or else its published ports. @type {(props: {services: Service[]}) => View} */
export function Links({ services }) {
  const names = services.flatMap((it) => it.urls ?? []).map(reachable).map((url) => ({ label: url.split('//')[1], url }));
  const ports = services.filter((it) => !it.urls?.length).flatMap(portLinks);
  const links = [...names, ...ports.filter((it) => it.url), ...ports.filter((it) => !it.url)];
  return links.length > 0 && html`<span class="links">
    ${links.slice(0, LINK_LIMIT).map(({ label, url }) => (url
      ? html`<a href=${url} target="_blank" rel="noreferrer">${label}<${Icon} name="external-link" /></a>`
      : html`<${Tag}>${label}<//>`))}
    ${links.length > LINK_LIMIT && html`<span class="muted small">and ${links.length - LINK_LIMIT} more</span>`}
  </span>`;
}

const outcomes = signal(/** @type {Outcome[]} */ ([]));
// A service that could not be rehearsed must not inherit the good verdict of the rest of its stack.
const completeOutcomes = computed(() => {
  if (outcomes.value.length === 0) return [];
  const known = new Map(outcomes.value.map((it) => [it.service, it]));
  const reason = 'The loss of its node is rehearsed once it runs.';
  return services()
    .filter((it) => !it.mode.endsWith('job') && serviceStatus(it).tone !== 'neutral')
    .map(({ id }) => known.get(id) ?? /** @type {Outcome} */ ({ service: id, verdict: 'unknown', reason }));
});
const placement = computed(() => JSON.stringify([nodes(), tasks().map((it) => [it.id, it.state])]));
const rehearsal = { viewers: 0, timer: 0, isRunning: false, at: 0, placement: '' };

/** @type {() => Promise<void>} */
async function rehearse() {
  const isFresh = rehearsal.placement === placement.value && Date.now() - rehearsal.at < REHEARSAL_MAX_AGE;
  if (isFresh || rehearsal.isRunning || !isCurrent()) return;
  Object.assign(rehearsal, { isRunning: true, at: Date.now(), placement: placement.value });
  // An older leader lacks the endpoint. No verdict is better than an outdated one.
  outcomes.value = await get('/bramble/survival', { signal: AbortSignal.timeout(REHEARSAL_MAX_AGE) }).catch(() => []);
  rehearsal.isRunning = false;
}

/** The outcome for each service that should run. All callers share one request. @type {() => Outcome[]} */
function useSurvival() {
  useEffect(() => {
    rehearsal.viewers += 1;
    if (rehearsal.viewers === 1) {
      rehearsal.timer = window.setInterval(rehearse, REHEARSAL_INTERVAL);
      rehearse();
    }
    return () => {
      rehearsal.viewers -= 1;
      if (rehearsal.viewers === 0) clearInterval(rehearsal.timer);
    };
  }, []);
  return completeOutcomes.value;
}

/** The worst verdict among the services, with the reasons on click. @type {(props: {services: Service[]}) => View} */
export function Survival({ services }) {
  const [isOpen, setOpen] = useState(false);
  const names = new Map(services.map((it) => [it.id, it.name]));
  const own = useSurvival().filter((it) => names.has(it.service));
  const sorted = Object.keys(VERDICTS).flatMap((verdict) => own.filter((it) => it.verdict === verdict));
  if (sorted.length === 0) return html`<span class="muted">–</span>`;
  const { tone, label } = VERDICTS[sorted[0].verdict];
  const actions = tone !== 'good' && html`
    <${Button} href=${href('nodes')}>View nodes<//><${Button} href=${href('storage')}>View storage<//>`;
  return html`
    <button type="button" class="survival ${tone}" aria-haspopup="dialog" title=${sorted[0].reason}
      onClick=${() => setOpen(true)}>
      <${Icon} name=${tone === 'good' ? 'shield-check' : 'shield-alert'} />${label}
    </button>
    ${isOpen && html`<${Dialog} title="If a node is lost" actions=${actions} onClose=${() => setOpen(false)}>
      ${sorted.map(({ service, verdict, reason }) => html`<div key=${service}>
        <p class="row between"><strong>${names.get(service)}</strong><${Badge} ...${VERDICTS[verdict]} /></p>
        <p class="muted">${reason}</p>
      </div>`)}
      ${tone !== 'good' && html`<p class="notice neutral">
        ${'To fail over, a service needs a quorum (three nodes, or two and a witness), replicated volumes, '}
        and another node that meets its constraints and has its devices.
      </p>`}
    <//>`}`;
}
