// All stacks, and the services that belong to none.

import { matches } from '../../lib/format.js';
import { applicationStacks, services, servicesOf } from '../../lib/live.js';
import { href } from '../../lib/router.js';
import { stackStatus } from '../../lib/status.js';
import { StackIcon } from '../../ui/app-icon.js';
import { Badge, Button, Card, Empty, html, Links, Menu, PageHeader, SearchField, Table, useState } from '../../ui.js';
import { removeStack, startStack, stopStack } from './actions.js';
import { ServiceTable } from './summary.js';

/** @typedef {import('../../lib/types.js').View} View */

const COLUMNS = [
  {
    title: 'Name',
    sort: ({ name }) => name,
    cell: ({ name }) => html`<div class="stack-title">
      <${StackIcon} name=${name} /><a class="strong" href=${href('stacks', name)}>${name}</a>
    </div>`,
  },
  {
    title: 'State',
    sort: ({ name }) => stackStatus(name).label,
    cell: ({ name }) => html`<${Badge} ...${stackStatus(name)} />`,
  },
  { title: 'Services', cell: ({ name }) => servicesOf(name).map((it) => it.name.replace(`${name}_`, '')).join(', ') },
  { title: 'Links', cell: ({ name }) => html`<${Links} services=${servicesOf(name)} />` },
  { title: 'Revision', wide: true, cell: ({ revision }) => revision || html`<span class="muted">Not stored</span>` },
  { title: 'Actions', actions: true, cell: (stack) => html`<${StackMenu} ...${stack} />` },
];

/** @returns {View} */
export function StackList() {
  const [search, setSearch] = useState('');
  /** @type {(service: import('../../lib/types.js').Service) => boolean} */
  const isFound = (service) => matches(search, service.stack ?? '', service.name, service.image.split('@')[0]);
  const rows = applicationStacks().filter((stack) => servicesOf(stack.name).some(isFound));
  const others = services().filter((service) => !service.stack && isFound(service));
  const empty = search
    ? html`<${Empty} icon="search" title="No matching stacks">Search by stack, service or image name.<//>`
    : html`<${Empty} icon="layers" title="No stacks yet">
        <a href=${href('apps')}>Install an app</a>, or choose New stack and paste a Compose file.
      <//>`;
  return html`
    <${PageHeader} title="Stacks" subtitle="Applications deployed from Compose files">
      <${SearchField} label="Search stacks" value=${search} onInput=${setSearch} />
      <${Button} icon="refresh-cw" href="#/stacks?updates=1">Updates<//>
      <${Button} changes kind="primary" icon="plus" href="#/stacks?new=1">New stack<//>
    <//>
    <${Card} flush>
      <${Table} label="Stacks" rows=${rows} rowKey=${(stack) => stack.name} columns=${COLUMNS} empty=${empty} />
    <//>
    ${others.length > 0
      && html`<${Card} flush title="Services without a stack"><${ServiceTable} services=${others} /><//>`}`;
}

/**
 * @param {{name: string, is_stopped: boolean}} props
 * @returns {View}
 */
function StackMenu({ name, is_stopped }) {
  return html`<${Menu} label=${`Actions for ${name}`} items=${[
    { label: 'Edit', icon: 'pencil', href: href('stacks', name, 'edit') },
    is_stopped
      ? { label: 'Start', icon: 'play', onSelect: () => startStack(name) }
      : { label: 'Stop', icon: 'square', onSelect: () => stopStack(name) },
    { label: 'Remove stack', icon: 'trash-2', danger: true, onSelect: () => removeStack(name) },
  ]} />`;
}
