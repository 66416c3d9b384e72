// The first view: the boards as they stand on the shelf, what runs on them, and what happened of late.

import { Action, duration, group, html, hue, Notice } from '/view.js';
import { applicants, ask, boards, called, cluster, connection, now, problems, services, story, tasks, vitals } from '/state.js';

export function Shelf() {
  const running = group(tasks(), (task) => task.board);
  const known = services();
  const waiting = running.get(null) ?? [];
  return html`
    ${cluster()?.has_quorum === false && html`<${Notice} title="No quorum.">
      Too few managers are reachable. Running tasks continue, but changes are blocked.</${Notice}>`}
    ${applicants().map(({ id, name, address, is_admitted }) => html`
      <${Notice} key=${id} title=${`${name} wants to join.`}>
        The request comes from ${address}. Every node has full access to the cluster: approve only your own.${' '}
        <${Action} label=${is_admitted ? 'Joining …' : `Approve ${name}`} disabled=${is_admitted}
          act=${() => ask(`/bramble/applicants/${id}/admit`, { method: 'POST' })} />
      </${Notice}>`)}
    <section aria-labelledby="boards">
      <h2 id="boards">Nodes</h2>
      <ul class="shelf">${boards().map((board) => html`
        <${Board} key=${board.id} board=${board} tasks=${running.get(board.id) ?? []} />`)}
      </ul>
      ${waiting.length > 0 && html`<p>Pending tasks:</p><${Tasks} tasks=${waiting} />`}
    </section>
    <section aria-labelledby="services">
      <h2 id="services">Services</h2>
      ${known.length ? html`<${Services} services=${known} />` : html`<${FirstSteps} />`}
    </section>
    <${Story} events=${story(12)} />`;
}

function Board({ board, tasks }) {
  const readings = vitals(board.id);
  const isThere = board.state === 'ready';
  const note = [
    board.role,
    board.availability !== 'active' && { drain: 'drained', pause: 'paused' }[board.availability],
    !isThere && `${board.state === 'down' ? 'down' : 'unreachable'} for ${duration(now() - board.since)}`,
  ].filter(Boolean).join(' · ');
  return html`<li class=${`board ${isThere ? '' : 'away'}`}>
    <header>
      <span class=${`light ${isThere ? (board.problems || connection.value !== 'open' ? 'warning' : 'good') : 'bad'}`}></span>
      <h3><a href=${`#/board/${board.id}`}>${board.name}</a></h3>
      ${isThere && readings?.temperature_celsius != null && html`
        <span class=${`heat ${readings.temperature_celsius >= 80 ? 'hot' : ''}`}>${Math.round(readings.temperature_celsius)} °C</span>`}
      <p class="quiet">${note}</p>
    </header>
    ${isThere && readings && html`<dl class="meters">
      <${Meter} name="CPU" share=${readings.cpu_percent / 100} />
      <${Meter} name="Memory" share=${readings.memory_used_bytes / readings.memory_total_bytes} />
      <${Meter} name="Disk" share=${readings.disk_used_bytes / readings.disk_total_bytes} />
    </dl>`}
    <${Tasks} tasks=${tasks} />
    ${board.problems && html`<p class="problem">${board.problems}</p>`}
  </li>`;
}

export function Meter({ name, share }) {
  const percent = Math.round(100 * Math.min(1, share || 0));
  return html`<div>
    <dt>${name}</dt>
    <dd><span class="bar"><span class=${percent >= 90 ? 'full' : ''} style=${{ width: `${percent}%` }}></span></span> ${percent} %</dd>
  </div>`;
}

function Tasks({ tasks }) {
  return html`<ul class="tasks">${tasks.map((task) => html`
    <li key=${task.service + task.slot} data-place=${`${task.service} ${task.slot}`} style=${hue(task.name)}>
      <a class=${task.state} href=${`#/service/${task.service}`} title=${task.error || task.message}>${called(task)}</a>
    </li>`)}
  </ul>`;
}

function Services({ services }) {
  return html`<table>
    <thead><tr><th>Name</th><th>Replicas</th><th>Ports</th><th class="wide">Image</th></tr></thead>
    <tbody>${services.map((service) => html`<tr key=${service.id}>
      <td><span class="dot" style=${hue(service.name)}></span><a href=${`#/service/${service.id}`}>${service.name}</a>
        ${problems().filter((it) => it.id === service.id).map((it) => html`<div class="lacking">${it.text}</div>`)}</td>
      <td class=${service.running < service.desired ? 'lacking' : ''}>${replicas(service)}</td>
      <td><${Ports} ports=${service.ports} /></td>
      <td class="wide quiet">${image(service)}</td>
    </tr>`)}</tbody>
  </table>`;
}

export const image = (service) => service.image.replace(/@sha256:.*/, '');

export function replicas({ running, desired, completed, mode }) {
  if (mode.endsWith('job')) return `${completed} done`;
  return `${running} of ${desired}`;
}

export function Ports({ ports }) {
  return ports.map(({ published, protocol }) => (protocol === 'tcp'
    ? html`<a class="port" href=${`http://${location.hostname}:${published}`} target="_blank" rel="noreferrer">${published}</a> `
    : html`<span class="port">${published}/${protocol}</span> `));
}

export function Story({ events }) {
  return events.length > 0 && html`<section aria-labelledby="story">
    <h2 id="story">Recent events</h2>
    <ol class="story">${events.map((event) => html`
      <li key=${`${event.order} ${event.text}`} class=${event.isBad ? 'bad' : ''}>
        <time>${duration(now() - event.at)} ago</time> ${event.text}
      </li>`)}
    </ol>
  </section>`;
}

const EXAMPLE = 'services: {web: {image: nginx, ports: ["8080:80"]}}';

function FirstSteps() {
  return html`<div class="notice">
    <p><strong>No services yet.</strong> Download <a href="#/computers">client credentials</a> to your computer, then run:</p>
    <pre>docker --context bramble service create --name hello --publish 8080:80 nginx</pre>
    <p>The service appears here and on port 8080 of every node. Or start it from this page:${' '}
      <${Action} label="Run this example" act=${() => ask('/bramble/stacks/hello', { method: 'POST', body: { Compose: EXAMPLE } })} /></p>
  </div>`;
}
