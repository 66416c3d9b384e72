// The status of off-site backups.

import { get, post } from '../../lib/api.js';
import { bytes, sentence } from '../../lib/format.js';
import { reloadProtection } from '../../lib/protection.js';
import {
  Ago, Badge, Button, Card, confirm, Facts, html, Notice, Resource, useEffect, useRef, useResource, useState,
} from '../../ui.js';
import { OffsiteDialog } from './offsite/dialog.js';
import { describeSchedule } from './schedule.js';

/** @import {Status, View} from '../../lib/types.js' */
/**
 * @typedef {import('../../lib/api-types.js').OffsiteSettings} Settings
 * @typedef {import('../../lib/api-types.js').OffsiteStatus} OffsiteStatus
 */

const POLL_INTERVAL = 3000;

/** @type {(status: OffsiteStatus) => Status} */
function summarize({ Settings, Running, Error: error, Incomplete, Warnings, SucceededAt }) {
  if (!Settings) return { tone: 'neutral', label: 'Not set up' };
  if (Running) return { tone: 'busy', label: 'Running' };
  if (error) return { tone: 'bad', label: 'Failed' };
  if (Incomplete || Warnings.length > 0) return { tone: 'warning', label: 'Needs attention' };
  return SucceededAt ? { tone: 'good', label: 'Up to date' } : { tone: 'neutral', label: 'Scheduled' };
}

/** @type {(props: {status: OffsiteStatus, settings: Settings}) => View} */
function Details({ status: { LastBackup, SucceededAt, AddedBytes, Error: error, Warnings }, settings }) {
  const { Repository, Schedule, TimeZone, Keep, KeepWeekly, AppendOnly, Exclude } = settings;
  const last = SucceededAt
    && html`${LastBackup.slice(0, 8)}, <${Ago} time=${SucceededAt} />, added ${bytes(AddedBytes)}`;
  return html`
    <${Facts} items=${[
      ['Repository', Repository.Address],
      ['Runs', describeSchedule(Schedule, TimeZone)],
      ['Keeps', AppendOnly ? 'Everything' : `${Keep} recent and ${KeepWeekly} weekly`],
      Exclude.length > 0 && ['Leaves out', Exclude.join(', ')],
      ['Last backup', last || 'None yet'],
    ]} />
    ${error && !Warnings.some((it) => it.includes(error)) && html`<${Notice} tone="bad">${sentence(error)}<//>`}
    ${Warnings.map((warning) => html`<${Notice} tone="warning">${sentence(warning)}<//>`)}`;
}

/** @type {() => View} */
export function Offsite() {
  const resource = useResource((signal) => get('/bramble/offsite', { signal }), [], { interval: POLL_INTERVAL });
  const [isOpen, setOpen] = useState(false);
  const last = resource.data?.LastBackup;
  const seen = useRef(last);
  useEffect(() => {
    if (seen.current !== undefined) reloadProtection();
    seen.current = last;
  }, [last]);
  const run = () => post('/bramble/offsite/run').then(resource.reload);
  const turnOff = () => confirm({
    title: 'Turn off off-site backups?',
    message: 'A running backup stops. The repository and its backups stay as they are.',
    losses: ['The cluster’s copy of the credentials and the recovery key. You need your own to read those backups.'],
    action: 'Turn off',
    run: () => post('/bramble/offsite/disable').then(resource.reload),
  });
  const status = resource.error ? { tone: 'neutral', label: 'Unknown' } : resource.data && summarize(resource.data);
  return html`
    <${Card} title="Off-site backups" actions=${status && html`<${Badge} ...${status} />`}>
      <${Resource} of=${resource}>${(data) => data.Settings ? html`
        <${Details} status=${data} settings=${data.Settings} />
        <div class="row">
          <${Button} changes icon="cloud-upload" disabled=${data.Running} onClick=${run}>Run now<//>
          <${Button} changes icon="pencil" onClick=${() => setOpen(true)}>Change off-site backups<//>
          <${Button} changes onClick=${turnOff}>Turn off off-site backups<//>
        </div>` : html`
        <p>Encrypted copies of the cluster and its volumes, on a server or in cloud storage.</p>
        <${Button} changes icon="cloud-upload" onClick=${() => setOpen(true)}>Set up off-site backups<//>`}
      <//>
    <//>
    ${isOpen && html`<${OffsiteDialog} settings=${resource.data?.Settings} onSaved=${resource.reload}
      onClose=${() => setOpen(false)} />`}`;
}
