// One service: its tasks, its log, and what can be done to it.

import { Action, Component, duration, html, Notice } from '/view.js';
import { ask, board, called, get, now, service as known, story, tasksOf } from '/state.js';
import { Why } from '/answers.js';
import { image, Ports, replicas, Story } from '/shelf.js';

const LINES = 1000;
const HEALTH_EVERY = 10000;

export function Service({ id }) {
  const service = known(id);
  if (!service) return html`<${Notice} title="Service not found.">It may have been removed.</${Notice}>`;
  const current = tasksOf(id).filter((task) => task.desired === 'running');
  const isScaled = service.mode === 'replicated';
  return html`
    <h2>${service.name}</h2>
    <p>${replicas(service)} · <span class="quiet">${image(service)}</span> <${Ports} ports=${service.ports} /></p>
    ${service.update && service.update.state !== 'completed' && html`
      <${Notice} title=${`Update: ${service.update.state.replace('_', ' ')}.`}>${service.update.message}</${Notice}>`}
    <p class="actions">
      ${isScaled && html`
        <${Action} label="Scale down" disabled=${service.desired === 0} act=${() => change(id, (spec) => { spec.Mode.Replicated.Replicas -= 1; })} />
        <${Action} label="Scale up" act=${() => scaleUp(id)} />`}
      <${Action} label="Restart" act=${() => change(id, (spec) => {
        spec.TaskTemplate.ForceUpdate = (spec.TaskTemplate.ForceUpdate ?? 0) + 1;
      })} />
      ${service.can_roll_back && html`
        <${Action} label="Roll back" question=${`Roll back ${service.name} to its previous version?`} act=${() => change(id, () => {}, '&rollback=previous')} />`}
      <${Action} label="Remove" kind="danger" question=${`Remove ${service.name}? Its volumes are kept.`} act=${async () => {
        await ask(`/services/${id}`, { method: 'DELETE' });
        location.hash = '';
      }} />
    </p>
    <${Update} key=${`update ${id}`} service=${service} />
    <table>
      <thead><tr><th>Task</th><th>Node</th><th>State</th></tr></thead>
      <tbody>${current.map((task) => html`<tr key=${task.id}>
        <td>${called(task)}</td>
        <td>${board(task.board)?.name ?? 'unassigned'}</td>
        <td>${task.state} for ${duration(now() - task.since)} ${task.error && html`<span class="error">${task.error}</span>`}
          ${task.state === 'running' ? html`<${Health} task=${task} />` : html`<span class="quiet">${task.message}</span>`}</td>
      </tr>`)}</tbody>
    </table>
    <${Why} id=${id} />
    <h3>Log</h3>
    <${Log} key=${id} id=${id} />
    <${Shell} key=${`shell ${id}`} tasks=${current.filter((task) => task.state === 'running')} />
    <${Story} events=${story(12, id)} />`;
}

// A second replica does not share the first one's data with other nodes.
async function scaleUp(id) {
  const { Spec } = await get(`/services/${id}`);
  const data = Spec.Mode.Replicated.Replicas === 1 ? await get(`/bramble/services/${id}/data`) : [];
  const question = `${Spec.Name} keeps data in ${data.join(', ')}. A replica on another node gets a separate, empty copy. Scale up?`;
  if (data.length > 0 && !window.confirm(question)) return;
  await change(id, (spec) => { spec.Mode.Replicated.Replicas += 1; });
}

// Changes what is wanted of a service, as it is wanted now.
async function change(id, edit, more = '') {
  const { Spec, Version } = await get(`/services/${id}`);
  edit(Spec);
  await ask(`/services/${id}/update?version=${Version.Index}${more}`, { method: 'POST', body: Spec });
}

// The texts of an answer in Docker's frames: eight bytes, the last four of which are the length.
async function* texts(answer) {
  const isFramed = answer.headers.get('content-type')?.includes('multiplexed');
  const decoder = new TextDecoder();
  let rest = new Uint8Array();
  for (const reader = answer.body.getReader(); ;) {
    const { value, done } = await reader.read();
    if (done) return;
    if (!isFramed) {
      yield decoder.decode(value, { stream: true });
      continue;
    }
    const both = new Uint8Array(rest.length + value.length);
    both.set(rest);
    both.set(value, rest.length);
    rest = both;
    for (;;) {
      const length = rest.length < 8 ? Infinity : new DataView(rest.buffer, rest.byteOffset).getUint32(4);
      if (rest.length < 8 + length) break;
      yield decoder.decode(rest.subarray(8, 8 + length), { stream: true });
      rest = rest.subarray(8 + length);
    }
  }
}

const plain = (text) => text.replace(/\x1b\[[0-9;?]*[A-Za-z]/g, '').replace(/\r/g, '');

// Text that grows at its end, and is followed unless the reader has scrolled up.
class Scroll extends Component {
  isAtEnd = true;

  look({ scrollHeight, scrollTop, clientHeight }) {
    this.isAtEnd = scrollHeight - scrollTop - clientHeight < 20;
  }

  componentDidUpdate() {
    if (this.isAtEnd) this.element.scrollTop = this.element.scrollHeight;
  }

  render({ text, label }) {
    return html`<pre class="log" tabindex="0" role="log" aria-label=${label}
      ref=${(element) => { this.element = element; }} onScroll=${() => this.look(this.element)}>${text}</pre>`;
  }
}

class Log extends Component {
  state = { lines: [], error: '' };

  async componentDidMount() {
    this.ending = new AbortController();
    const path = `/services/${this.props.id}/logs?stdout=1&stderr=1&follow=1&tail=200`;
    try {
      const answer = await ask(path, { signal: this.ending.signal });
      for await (const text of texts(answer)) {
        const lines = plain(text).split('\n').filter(Boolean);
        this.setState((state) => ({ lines: [...state.lines, ...lines].slice(-LINES) }));
      }
    } catch (error) {
      if (error.name !== 'AbortError') this.setState({ error: error.message });
    }
  }

  componentWillUnmount() { this.ending.abort(); }

  render(_, { lines, error }) {
    if (error) return html`<p class="error" role="alert">${error}</p>`;
    return html`<${Scroll} label="Log" text=${lines.join('\n') || 'No log output yet.'} />`;
  }
}

const container = (task) => `${task.name}.${task.slot}.${task.id}`;

// What the health check of a running task said last, if it has one.
class Health extends Component {
  async componentDidMount() {
    while (!this.isGone) {
      const health = (await get(`/containers/${container(this.props.task)}/json`).catch(() => null))?.State.Health;
      this.setState({ health });
      if (!health) return;
      await new Promise((resolve) => setTimeout(resolve, HEALTH_EVERY));
    }
  }

  componentWillUnmount() { this.isGone = true; }

  render(_, { health }) {
    if (!health?.FailingStreak) return health && `· ${health.Status}`;
    return html`<span class="error">· health check failed: ${health.Log.at(-1)?.Output.slice(0, 200)}</span>`;
  }
}

class Update extends Component {
  render({ service }, { typed }) {
    const wanted = typed ?? image(service);
    const update = async () => {
      await change(service.id, (spec) => { spec.TaskTemplate.ContainerSpec.Image = wanted.trim(); });
      this.setState({ typed: null });
    };
    return html`<p class="update">
      <label>Image <input value=${wanted} autocapitalize="none" spellcheck="false" onInput=${(event) => this.setState({ typed: event.target.value })} /></label>
      <${Action} label="Update" act=${update} />
    </p>`;
  }
}

// Few want a terminal, so it is fetched when somebody does.
class Shell extends Component {
  render({ tasks }, { Terminal, name, since }) {
    const open = async () => {
      const name = this.choice.value;
      this.setState({ Terminal: (await import('/terminal.js')).Terminal, name, since: Date.now() });
    };
    return html`<h3>Terminal</h3>
      <p class="actions">
        <select aria-label="Task" ref=${(element) => { this.choice = element; }}>${tasks.map((task) => html`
          <option key=${task.id} value=${container(task)}>${called(task)}</option>`)}</select>
        <${Action} label="Open a shell" disabled=${!tasks.length} act=${open} />
      </p>
      ${Terminal && html`<${Terminal} key=${since} container=${name} />`}`;
  }
}
