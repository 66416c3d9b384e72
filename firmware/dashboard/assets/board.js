// One board: how it is, what runs on it, and what can be done to it.

import { Action, bytes, Component, duration, html, hue, Notice } from '/view.js';
import { WhatIf, Why } from '/answers.js';
import { Chart } from '/chart.js';
import { ask, board as known, called, get, history, lines, tasks, vitals } from '/state.js';

export function Board({ id }) {
  const board = known(id);
  if (!board) return html`<${Notice} title="Node not found.">It may have been removed.</${Notice}>`;
  const [readings, past] = [vitals(id), history(id)];
  const chart = (name, field, top, say) => readings[field] != null && html`<${Chart} ...${{ name, field, top, say, past }} />`;
  const isActive = board.availability === 'active';
  const own = tasks().filter((task) => task.board === id);
  return html`
    <h2>${board.name}</h2>
    <p class="quiet">${board.role} · ${board.architecture} · Bramble ${board.version} · ${[...new Set(board.addresses)].join(', ')}</p>
    ${board.problems && html`<${Notice} title="This node needs attention.">${board.problems}</${Notice}>`}
    ${readings && board.state === 'ready' && html`<dl class="readings" key=${id}>
      ${chart('CPU', 'cpu_percent', 100, (it) => `${Math.round(it)} %`)}
      ${chart('Memory', 'memory_used_bytes', readings.memory_total_bytes, bytes)}
      ${chart('Temperature', 'temperature_celsius', 100, (it) => `${Math.round(it)} °C`)}
      ${chart('Disk', 'disk_used_bytes', readings.disk_total_bytes, bytes)}
      <div><dt>Uptime</dt><dd>${duration(1000 * readings.uptime_seconds)}</dd></div>
    </dl>`}
    <p class="actions">
      ${isActive
        ? html`<${Action} label="Drain" question=${`Move all tasks from ${board.name} to other nodes?`} act=${() => setAvailability(id, 'drain')} />`
        : html`<${Action} label="Activate" act=${() => setAvailability(id, 'active')} />`}
      <${Action} label="Reboot" kind="danger" question=${`Reboot ${board.name}?`}
        act=${() => ask(`/bramble/power/reboot?node=${id}`, { method: 'POST' })} />
    </p>
    <h3>Tasks</h3>
    ${own.length ? html`<ul class="tasks">${own.map((task) => html`
      <li key=${task.id} style=${hue(task.name)}><a class=${task.state} href=${`#/service/${task.service}`}>${called(task)}</a></li>`)}</ul>`
      : html`<p class="quiet">No tasks.</p>`}
    <${Why} id=${id} />
    ${board.state === 'ready' && html`<${WhatIf} id=${id} />`}
    ${board.state === 'ready' && html`<${System} key=${id} id=${id} name=${board.name} />`}`;
}

async function setAvailability(id, availability) {
  const { Spec, Version } = await get(`/nodes/${id}`);
  const body = { ...Spec, Availability: availability };
  await ask(`/nodes/${id}/update?version=${Version.Index}`, { method: 'POST', body });
}

// The board's operating system, and an update of it from a file.
class System extends Component {
  state = { status: null, rollout: null, progress: '' };

  componentDidMount() {
    this.look();
    this.timer = setInterval(() => this.look(), 2000);
  }

  componentWillUnmount() { clearInterval(this.timer); }

  async look() {
    const status = await get(`/bramble/os?node=${this.props.id}`).catch(() => null);
    const { rollout } = await get('/bramble/os/rollout').catch(() => ({}));
    this.setState({ status, rollout });
  }

  async install(file) {
    const answer = await ask(`/bramble/os?node=${this.props.id}`, { method: 'POST', file });
    for await (const line of lines(answer)) {
      const { written, checked, staged, failed } = JSON.parse(line);
      if (failed) throw new Error(failed);
      const share = ({ bytes, total }) => Math.round((100 * bytes) / total);
      if (written) this.setState({ progress: `written: ${share(written)} %` });
      if (checked) this.setState({ progress: `verified: ${share(checked)} %` });
      if (staged) this.setState({ progress: `${staged.version} is staged` });
    }
    await this.look();
  }

  render({ id, name }, { status, rollout, progress }) {
    if (!status?.is_appliance) return null;
    const isRollingOut = ['running', 'cancelling'].includes(rollout?.state);
    const change = (path, body) => ask(path, { method: 'POST', body }).then(() => this.look());
    return html`<h3>Operating system</h3>
      ${rollout?.nodes.includes(id) && html`<p role="status">Rollout of ${rollout.version}, ${rollout.state}. ${rollout.messages.at(-1)?.[1]}</p>`}
      <p>Version ${status.version}${status.is_trial ? ' (trial boot)' : ''}. ${status.problem}</p>
      ${status.failure && html`<p class="error">${status.failure.version} was rolled back: ${status.failure.reason}</p>`}
      <p><label>Update file <input type="file" accept=".bup" onChange=${(event) => this.setState({ file: event.target.files[0] })} /></label></p>
      <p class="actions">
        <${Action} label="Install" disabled=${!this.state.file} act=${() => this.install(this.state.file)} />
        ${status.staged && html`<${Action} label=${`Reboot into ${status.staged}`} question=${`Drain ${name} and reboot it into the new OS version? If it fails, the node rolls back automatically.`}
          act=${() => change('/bramble/os/rollout', { version: status.staged, nodes: [id] })} />`}
        ${isRollingOut && html`<${Action} label="Cancel rollout" act=${() => change('/bramble/os/rollout/cancel')} />`}
        <span role="status">${progress}</span>
      </p>`;
  }
}
