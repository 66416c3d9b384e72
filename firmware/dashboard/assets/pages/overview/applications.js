// The applications: each stack, and each service that belongs to none.

import { post } from '../../lib/api.js';
import { byName, count, imageName, matches } from '../../lib/format.js';
import { services, servicesOf, stacks } from '../../lib/live.js';
import { href } from '../../lib/router.js';
import { serviceStatus, stackStatus } from '../../lib/status.js';
import { StackIcon } from '../../ui/app-icon.js';
import { Badge, Button, Card, Empty, html, Links, SearchField, Survival, useState } from '../../ui.js';
import { Loss } from './protection.js';

/** @import {Service, Status, View} from '../../lib/types.js' */
/** @typedef {{name: string, link: string, detail: string, status: Status, services: Service[]}} Application */

export const NEW_STACK = '#/stacks?new=1';

const EXAMPLE = `services:
  web:
    image: nginx
    ports:
      - "8080:80"
`;

/** Never replaces an existing stack. @type {() => Promise<unknown>} */
const deployExample = () => post('/bramble/stacks/hello', { Compose: EXAMPLE }, { query: { base: 'new' } });

/** @type {(members: Service[]) => string} */
function describeServices(members) {
  const running = members.filter((it) => it.running > 0).length;
  const total = count(members.length, 'service');
  return running > 0 && running < members.length ? `${running} of ${total} running` : total;
}

/** @type {() => Application[]} */
export function applications() {
  const ofStacks = stacks().map(({ name }) => ({
    name,
    link: href('stacks', name),
    detail: describeServices(servicesOf(name)),
    status: stackStatus(name),
    services: servicesOf(name),
  }));
  const ofServices = services().filter((it) => !it.stack && !it.is_proxy).map((service) => ({
    name: service.name,
    link: href('services', service.name),
    detail: imageName(service.image),
    status: serviceStatus(service),
    services: [service],
  }));
  return [...ofStacks, ...ofServices].sort(byName);
}

/** @type {(service: Service) => string} */
const searchText = ({ name, image, urls = [], ports }) =>
  [name, imageName(image), ...urls, ...ports.map((it) => it.published)].join(' ');

/** @type {() => View} */
export function Applications() {
  const [search, setSearch] = useState('');
  const shown = applications()
    .filter((it) => matches(search, it.name, it.status.label, ...it.services.map(searchText)));
  return html`<section class="column" aria-labelledby="applications">
    <div class="row between">
      <h2 id="applications">Applications</h2>
      <${SearchField} label="Search applications" value=${search} onInput=${setSearch} />
    </div>
    ${shown.length > 0
      ? html`<ul class="applications">${shown.map((it) => html`<${ApplicationCard} key=${it.link} ...${it} />`)}</ul>`
      : html`<${Card}><${Empty} icon="search" title="No application matches “${search}”">
          Search by name, service, image, address or state.
        <//><//>`}
  </section>`;
}

/** @type {(props: Application) => View} */
function ApplicationCard({ name, link, detail, status, services }) {
  const isIdle = status.tone === 'neutral';
  const isPublished = services.some((it) => it.urls?.length || it.ports.length);
  return html`<li class="card application">
    <div class="application-header">
      <${StackIcon} name=${name} stack=${services[0].stack} />
      <div class="grow">
        <h3 class="truncate"><a class="name" href=${link} title=${name}>${name}</a></h3>
        <p class="muted small truncate">${detail}</p>
      </div>
      <${Badge} ...${status} />
    </div>
    <div class="row between small">
      ${isPublished && !isIdle
        ? html`<${Links} services=${services} />`
        : html`<span class="muted">${isIdle ? 'Not running' : 'No published port'}</span>`}
      ${!isIdle && html`<${Survival} services=${services} />`}
    </div>
    <div class="row between small">
      <span class="muted">If its node is lost</span><${Loss} name=${name} isStack=${Boolean(services[0].stack)} />
    </div>
  </li>`;
}

/** @type {() => View} */
export function FirstSteps() {
  const actions = html`
    <${Button} changes kind="primary" icon="store" href=${href('apps')}>Install an app<//>
    <${Button} changes icon="plus" href=${NEW_STACK}>New stack<//>`;
  return html`<div class="column">
    <${Card}><${Empty} icon="layers" title="Deploy your first application" actions=${actions}>
      Choose one from the catalogue, or paste the Compose file from an application’s documentation.
    <//><//>
    <div class="split">
      <${Card} title="Try an example">
        <p class="muted">Start the nginx web server on port 8080 of every node, as a stack named hello.</p>
        <${Button} changes icon="play" onClick=${deployExample}>Run the example<//>
      <//>
      <${Card} title="Use your terminal">
        <p class="muted">With client credentials, the docker command on your computer manages this cluster.</p>
        <${Button} icon="key-round" href=${href('settings', 'access')}>Get credentials<//>
      <//>
    </div>
  </div>`;
}
