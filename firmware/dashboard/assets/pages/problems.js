// All problems, or the one that a notification links to. That one may have passed.

import { isCurrent, node, service } from '../lib/live.js';
import { conditions } from '../lib/problems.js';
import { href } from '../lib/router.js';
import { nodeStatus, serviceStatus } from '../lib/status.js';
import { Badge, Button, Card, Empty, html, PageHeader, Problems } from '../ui.js';

/** @import {Status, View} from '../lib/types.js' */

/** A key is `KIND/SUBJECT`. @type {(key: string) => {name: string, link: string, status: Status} | undefined} */
function subjectOf(key) {
  const id = key.split('/')[1];
  const [found, host] = [service(id), node(id)];
  if (found) return { name: found.name, link: href('services', found.name), status: serviceStatus(found) };
  if (!host || host.has_left) return undefined;
  return { name: host.name, link: href('nodes', host.id), status: nodeStatus(host) };
}

/** @type {(props: {problemKey: string}) => View} */
function Absent({ problemKey }) {
  if (!isCurrent()) {
    return html`<${Empty} icon="unplug" title="The current state is unknown">
      Check the power and network cables of your nodes. This page updates when enough of them respond.
    <//>`;
  }
  const subject = subjectOf(problemKey);
  const isOpen = subject && ['busy', 'bad'].includes(subject.status.tone);
  const title = isOpen ? `${subject.name} has not recovered yet` : 'This problem has passed';
  const actions = html`
    <${Button} href=${subject?.link ?? href()}>${subject ? `View ${subject.name}` : 'Go to the overview'}<//>`;
  return html`<${Empty} icon=${isOpen ? 'info' : 'circle-check'} title=${problemKey ? title : 'No problems'}
    actions=${actions}>${subject && html`${subject.name} <${Badge} ...${subject.status} />`}<//>`;
}

/** @type {(props: import('../lib/router.js').PageProps) => View} */
export default function ProblemsPage({ path }) {
  // Some mail clients decode the slash in a key.
  const key = path.join('/');
  const all = conditions();
  const linked = all.filter((it) => !key || [it, ...it.consequences].some((part) => part.key === key));
  return html`
    <${PageHeader} title=${key ? 'Problem' : 'Problems'} parents=${[{ label: 'Overview', href: href() }]} />
    ${linked.length > 0
      ? html`<${Problems} detailed problems=${linked} />`
      : html`<${Card}><${Absent} problemKey=${key} /><//>`}
    ${all.length > linked.length && html`<a href=${href('problems')}>Show all current problems (${all.length})</a>`}`;
}
