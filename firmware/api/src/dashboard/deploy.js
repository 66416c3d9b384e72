// Whole applications: a Compose file is dropped, its plan is shown, and then it is carried out.

import { Action, Component, html } from '/view.js';
import { ask } from '/state.js';

const isCompose = (name) => /\.ya?ml$/.test(name);

async function base64(file) {
  const letters = [...new Uint8Array(await file.arrayBuffer())].map((byte) => String.fromCharCode(byte));
  return btoa(letters.join(''));
}

export class Deploy extends Component {
  state = { name: '', text: '', files: {}, plan: null, done: false };

  async take(list) {
    const files = {};
    for (const file of list) {
      if (isCompose(file.name)) {
        const folder = file.webkitRelativePath?.split('/').at(-2);
        this.setState({ text: await file.text(), name: this.state.name || folder || named(file.name) });
      } else files[file.webkitRelativePath || file.name] = await base64(file);
    }
    this.setState({ files: { ...this.state.files, ...files }, plan: null });
  }

  async send(isPlan) {
    const { name, text, files } = this.state;
    const path = `/bramble/stacks/${encodeURIComponent(name)}?prune=1${isPlan ? '&dry-run=1' : ''}`;
    const answer = await ask(path, { method: 'POST', body: { Compose: text, Files: files } });
    this.setState({ plan: await answer.json(), done: !isPlan });
  }

  change(part) { this.setState({ ...part, plan: null, done: false }); }

  render(_, { name, text, files, plan, done }) {
    const drop = (event) => {
      event.preventDefault();
      this.take(event.dataTransfer.files);
    };
    return html`<section class="deploy" onDragOver=${(event) => event.preventDefault()} onDrop=${drop}>
      <h2>Deploy a stack</h2>
      <p>Drop a Compose file here, with the files it references, or <label class="choose">choose them
        <input type="file" class="unseen" multiple onChange=${(event) => this.take(event.target.files)} /></label>.</p>
      <label>Stack name <input value=${name} pattern="[a-z0-9][a-z0-9_-]*" autocapitalize="none" spellcheck="false"
        onInput=${(event) => this.change({ name: event.target.value })} /></label>
      <label>Compose file <textarea rows="16" spellcheck="false" value=${text}
        onInput=${(event) => this.change({ text: event.target.value })}></textarea></label>
      ${Object.keys(files).length > 0 && html`<p class="quiet">Attached files: ${Object.keys(files).join(', ')}</p>`}
      <p class="actions">
        <${Action} label="Preview changes" disabled=${!name || !text} act=${() => this.send(true)} />
        ${plan && !done && plan.Changes.length > 0 && html`<${Action} label="Deploy" act=${() => this.send(false)} />`}
      </p>
      ${plan && html`<${Plan} plan=${plan} done=${done} />`}
    </section>`;
  }
}

// What a file is called says what the application is, unless it is called as all of them are.
const named = (file) => (/compose/.test(file) ? '' : file.replace(/\.ya?ml$/, '').toLowerCase());

function Plan({ plan, done }) {
  const words = done
    ? { create: 'created', change: 'changed', remove: 'removed' }
    : { create: 'will be created', change: 'will be changed', remove: 'will be removed' };
  return html`<div role="status">
    ${plan.Warnings.map((warning) => html`<p class="notice">${warning}</p>`)}
    ${plan.Changes.length === 0 && html`<p>No changes: the stack is up to date.</p>`}
    <ul>${plan.Changes.map((change) => html`<li key=${change.Kind + change.Name}>
      ${change.Kind} <strong>${change.Name}</strong> ${words[change.Action]}
      ${change.Differences.length > 0 && html`<ul>${change.Differences.map((it) => html`
        <li><code>${it.Field}</code>: ${it.Old || 'nothing'} → ${it.New || 'nothing'}</li>`)}</ul>`}
    </li>`)}</ul>
    ${done && html`<p><a href="#">View services</a></p>`}
  </div>`;
}
