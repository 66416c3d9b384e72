// The protection of one or more applications in three lines: backup, live copy and off-site backup.

import { get } from '../lib/api.js';
import { count } from '../lib/format.js';
import { useResource } from '../lib/hooks.js';
import { node } from '../lib/live.js';
import { copiesOf, lossOf, protectionOf, useProtection } from '../lib/protection.js';
import { listOf } from '../lib/shared-folders.js';
import { Ago } from './feedback.js';
import { html, Icon } from './html.js';

/** @import {ApplicationStatus, OffsiteStatus, SurvivingBackup} from '../lib/api-types.js' */
/** @import {Tone, View} from '../lib/types.js' */
/** @typedef {{tone: Tone, text: View}} Line */

const OFFSITE_INTERVAL = 30_000;

/** @type {Line} */
const CHECKING = { tone: 'neutral', text: 'Checking…' };
/** @type {Line} */
const UNKNOWN = { tone: 'neutral', text: 'Unknown, because the check failed' };
/** @type {Line} */
const NO_DATA = { tone: 'neutral', text: 'No data to protect' };

/** `on pi-2` for `pi-2/backups:`, and `on nas` for `nas:home`. @type {(backup: SurvivingBackup) => string} */
function placeOf({ Kind, Location }) {
  if (Kind === 'offsite') return 'off-site';
  return `on ${Location.split(/[/:]/)[0] || Location}`;
}

/** @type {(some: unknown[], all: unknown[]) => string} */
const share = (some, all) => `${some.length} of ${count(all.length, 'application')} with data`;

/** Names what its backups leave out. @type {(application: ApplicationStatus) => string} */
function omissionsOf({ Volumes, Mounts }) {
  const excluded = Volumes.filter(({ State }) => State === 'excluded').map(({ Name }) => Name);
  const shared = Mounts.flatMap(({ SharedFolder }) => (SharedFolder ? `the shared folder ${SharedFolder}` : []));
  const names = [...new Set([...excluded, ...shared])];
  return names.length > 0 ? `, without ${listOf(names)}` : '';
}

/** @type {(all: ApplicationStatus[]) => Line} */
function backupLine(all) {
  // Data outside its volumes is in no backup.
  const backups = all.flatMap(({ LastBackup, Loss }) => (Loss === 'everything' ? [] : (LastBackup ?? [])));
  if (all.some(({ Loss }) => Loss === 'unknown')) return UNKNOWN;
  if (backups.length === 0) return { tone: 'warning', text: 'None that would survive the loss of a node' };
  if (backups.length < all.length) return { tone: 'warning', text: `Only ${share(backups, all)}` };
  const [oldest] = backups.sort((one, other) => Date.parse(one.CreatedAt) - Date.parse(other.CreatedAt));
  const time = html`<${Ago} time=${oldest.CreatedAt} />`;
  if (all.length === 1) return { tone: 'good', text: html`Backed up ${time} ${placeOf(oldest)}${omissionsOf(all[0])}` };
  return { tone: 'good', text: html`All ${all.length} applications with data; the oldest was saved ${time}` };
}

/** @type {(all: ApplicationStatus[]) => Line} */
function liveCopyLine(all) {
  const states = all.flatMap(({ Volumes }) => Volumes.map(({ State }) => State));
  const copied = all.filter(({ Loss, Volumes }) => Loss === 'nothing' && Volumes.length > 0);
  if (states.includes('degraded')) return { tone: 'warning', text: 'Out of date or unreachable' };
  if (states.includes('syncing') || states.includes('converting')) return { tone: 'busy', text: 'Being copied' };
  if (copied.length === 0) {
    return { tone: 'neutral', text: states.includes('redundant') ? 'Only for some of the data' : 'None' };
  }
  if (all.length > 1) return { tone: copied.length < all.length ? 'neutral' : 'good', text: share(copied, all) };
  const hosts = copiesOf(all[0].Name).filter((name) => node(name));
  return { tone: 'good', text: hosts.length > 0 ? `On ${hosts.join(' and ')}` : 'On another node' };
}

/** @type {(status: OffsiteStatus) => Line} */
function offsiteLine({ Settings, SucceededAt, Error: error, Incomplete }) {
  if (!Settings) return { tone: 'neutral', text: 'Not set up' };
  if (error) return { tone: 'warning', text: 'The last backup failed' };
  if (!SucceededAt) return { tone: 'neutral', text: 'No backup yet' };
  const time = html`<${Ago} time=${SucceededAt} />`;
  if (Incomplete) return { tone: 'warning', text: html`Only part of the data was saved ${time}` };
  if (Settings.Exclude.length > 0) {
    return { tone: 'neutral', text: html`The cluster was last saved ${time}, without ${Settings.Exclude.join(', ')}` };
  }
  return { tone: 'good', text: html`The cluster was last saved ${time}` };
}

/** @type {(props: Line & {icon: string, label: string}) => View} */
const Row = ({ icon, label, tone, text }) => html`<li class=${tone}>
  <span class="tile"><${Icon} name=${icon} /></span>
  <p><span class="strong">${label}<span class="sr-only">: </span></span><span class="muted">${text}</span></p>
</li>`;

/** @type {(props: {names: string[]}) => View} */
export function ProtectionLines({ names }) {
  const { error } = useProtection();
  const offsite = useResource((signal) => get('/bramble/offsite', { signal }), [], { interval: OFFSITE_INTERVAL });
  const withData = names.flatMap((name) => protectionOf(name) ?? [])
    .filter(({ Volumes, Loss }) => Volumes.length > 0 || Loss !== 'nothing');
  /** @type {(describe: (all: ApplicationStatus[]) => Line) => Line} */
  const line = (describe) => {
    if (error) return UNKNOWN;
    if (names.some((name) => lossOf(name).kind === 'checking')) return CHECKING;
    return withData.length > 0 ? describe(withData) : NO_DATA;
  };
  const away = offsite.error ? UNKNOWN : offsite.data ? offsiteLine(offsite.data) : CHECKING;
  return html`<ul class="protection-lines">
    <${Row} icon="archive" label="Backup" ...${line(backupLine)} />
    <${Row} icon="copy" label="Live copy" ...${line(liveCopyLine)} />
    <${Row} icon="cloud-upload" label="Off-site" ...${away} />
  </ul>`;
}
