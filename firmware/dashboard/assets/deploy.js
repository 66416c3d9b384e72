// Whole applications: a Compose file is dropped, its plan is shown, and then it is carried out.

import { Action, Component, html } from '/view.js';
import { ask } from '/state.js';

// Base64 has to fit them into a request of 8 MiB.
const LIMIT = 5 * 2 ** 20;

// The Compose file among the chosen ones: the outermost with a standard name, or else with services.
async function composeFile(list) {
  const depth = (file) => file.webkitRelativePath.split('/').length;
  const yaml = list.filter((file) => /\.ya?ml$/.test(file.name)).sort((a, b) => depth(a) - depth(b));
  const standard = yaml.find((file) => /^(docker-)?compose\.ya?ml$/.test(file.name));
  if (standard) return standard;
  for (const file of yaml) if (/^["']?services["']?\s*:[^]*\bimage["']?\s*:/m.test(await file.text())) return file;
}

// The path of a file from the directory `base`, which is a list of names.
function relative(base, file) {
  const parts = (file.webkitRelativePath || file.name).split('/');
  let common = 0;
  while (common < base.length && base[common] === parts[common]) common += 1;
  return [...base.slice(common).fill('..'), ...parts.slice(common)].join('/');
}

async function base64(file) {
  const letters = [...new Uint8Array(await file.arrayBuffer())].map((byte) => String.fromCharCode(byte));
  return btoa(letters.join(''));
}

export class Deploy extends Component {
  state = { name: '', text: '', files: [], error: '', plan: null, done: false };

  async take([...list]) {
    if (list.reduce((sum, file) => sum + file.size, 0) > LIMIT) {
      return this.change({ error: 'The files exceed the limit of 5 MiB. Use bramble stack deploy.' });
    }
    try {
      const compose = await composeFile(list);
      const base = compose?.webkitRelativePath.split('/').slice(0, -1) ?? [];
      const added = await Promise.all(list.filter((file) => file !== compose).map(async (file) => (
        { path: relative(base, file), mode: '', modified: Math.floor(file.lastModified / 1000), data: await base64(file) })));
      if (compose) this.change({ text: await compose.text(), name: this.state.name || base.at(-1) || named(compose.name) });
      const kept = this.state.files.filter((old) => !added.some((file) => file.path === old.path));
      this.change({ files: [...kept, ...added], error: '' });
    } catch {
      this.change({ error: 'The files cannot be read. To attach a directory, use "choose a directory".' });
    }
  }

  async send(isPlan) {
    const { name, text, files } = this.state;
    const path = `/bramble/stacks/${encodeURIComponent(name)}?prune=1${isPlan ? '&dry-run=1' : ''}`;
    const byPath = (value) => Object.fromEntries(files.map((file) => [file.path, value(file)]));
    const Attributes = byPath((file) => ({ Mode: file.mode, Modified: file.modified }));
    const answer = await ask(path, { method: 'POST', body: { Compose: text, Files: byPath((file) => file.data), Attributes } });
    this.setState({ plan: await answer.json(), done: !isPlan });
  }

  change(part) { this.setState({ ...part, plan: null, done: false }); }

  render(_, { name, text, files, error, plan, done }) {
    const drop = (event) => {
      event.preventDefault();
      this.take(event.dataTransfer.files);
    };
    return html`<section class="deploy" onDragOver=${(event) => event.preventDefault()} onDrop=${drop}>
      <h2>Deploy a stack</h2>
      <p>Drop a Compose file here, with the files it references, or <label class="choose">choose them
        <input type="file" class="unseen" multiple onChange=${(event) => this.take(event.target.files)} /></label>, or <label class="choose">choose a directory
        <input type="file" class="unseen" webkitdirectory onChange=${(event) => this.take(event.target.files)} /></label>.</p>
      <label>Stack name <input value=${name} pattern="[a-z0-9][a-z0-9_-]*" autocapitalize="none" spellcheck="false"
        onInput=${(event) => this.change({ name: event.target.value })} /></label>
      <label>Compose file <textarea rows="16" spellcheck="false" value=${text}
        onInput=${(event) => this.change({ text: event.target.value })}></textarea></label>
      ${error && html`<p class="error" role="alert">${error}</p>`}
      ${files.length > 0 && html`<table>
        <thead><tr><th>Path from the Compose file</th><th>Mode</th></tr></thead>
        <tbody>${files.map((file) => html`<tr>${['path', 'mode'].map((key) => html`<td>
          <input aria-label=${`File ${key}`} value=${file[key]} placeholder=${key === 'mode' ? 'default' : ''} spellcheck="false"
            onInput=${(event) => this.change({ files: files.map((it) => (it === file ? { ...it, [key]: event.target.value } : it)) })} />
        </td>`)}</tr>`)}</tbody>
      </table>`}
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
