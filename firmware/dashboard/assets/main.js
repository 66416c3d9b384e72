// The dashboard: signs in, and shows the view that the address names.

import { render } from '/vendor/preact.mjs';
import { effect, signal } from '/vendor/signals-core.mjs';
import { Computers } from '/accesses.js';
import { Board } from '/board.js';
import { Deploy } from '/deploy.js';
import { Service } from '/service.js';
import { Shelf } from '/shelf.js';
import { ask, boards, cluster, connection, follow, problems, services, session } from '/state.js';
import { group, html, Notice } from '/view.js';

let page = document.querySelector('.page');
const form = document.querySelector('#sign-in');
const address = signal(location.hash);

function App() {
  const [, view, id] = address.value.split('/');
  page.hidden = view !== 'computers';
  const shown = {
    service: () => html`<${Service} id=${id} />`,
    board: () => html`<${Board} id=${id} />`,
    computers: () => html`<${Computers} />`,
    deploy: () => html`<${Deploy} />`,
  }[view] ?? (() => html`<${Shelf} />`);
  return html`
    <header class="top">
      <h1><a href="#"><span aria-hidden="true">❧</span> Bramble</a></h1>
      <p role="status">${summary()}</p>
      <nav><a href="#/deploy">Deploy</a> <a href="#/computers">Credentials</a> <button type="button" class="link" onClick=${signOut}>Sign out</button></nav>
    </header>
    <main>
      ${connection.value === 'failed' && html`<${Notice} title="Connection lost.">This page shows the last known state.</${Notice}>`}
      ${shown()}
    </main>`;
}

function summary() {
  if (connection.value !== 'open') return connection.value === 'failed' ? 'This node is not responding. Retrying …' : 'Connecting …';
  const [all, known] = [boards(), services()];
  const wrong = [
    cluster()?.has_quorum === false && 'no quorum',
    ...[...group(problems(), (it) => it.label)].map(([label, list]) => `${list.map((it) => it.name).join(', ')} ${label}`),
  ].filter(Boolean);
  const count = (list, word) => `${list.length} ${word}${list.length === 1 ? '' : 's'}`;
  return `${count(all, 'node')}, ${count(known, 'service')}: ${wrong.join('; ') || 'healthy'}`;
}

async function signOut() {
  const name = localStorage.getItem('bramble-name');
  if (name) await ask(`/bramble/accesses/${name}`, { method: 'DELETE' }).catch(() => {});
  session.end();
}

const places = () => new Map([...document.querySelectorAll('[data-place]')].map((it) => [it.dataset.place, it]));

// Shows what is so now. A task that is on another board than before is seen to move there.
function show() {
  const before = new Map([...places()].map(([place, element]) => [place, element.getBoundingClientRect()]));
  render(html`<${App} />`, root);
  if (matchMedia('(prefers-reduced-motion: reduce)').matches) return;
  for (const [place, element] of places()) {
    const [from, to] = [before.get(place), element.getBoundingClientRect()];
    if (!from || Math.hypot(from.x - to.x, from.y - to.y) < 4) continue;
    const transform = [`translate(${from.x - to.x}px, ${from.y - to.y}px)`, 'none'];
    element.animate({ transform }, { duration: 600, easing: 'ease-in-out' });
  }
}

async function signIn(event) {
  event.preventDefault();
  const answer = await fetch('/sign-in', { method: 'POST', body: new URLSearchParams(new FormData(form)) });
  const told = await answer.json().catch(() => ({}));
  if (!answer.ok) {
    form.querySelector('[role=alert]').textContent = told.message ?? 'Sign-in failed.';
    return;
  }
  localStorage.setItem('bramble-name', told.name);
  session.begin(told.token);
  begin();
}

let root;
function begin() {
  root = document.createElement('div');
  root.id = 'dashboard';
  document.body.prepend(root);
  form?.remove();
  // There is one main part, and that is the dashboard's now.
  const section = document.createElement('section');
  section.className = 'page';
  section.setAttribute('aria-label', 'New client credential');
  section.append(...page.childNodes);
  page.replaceWith(section);
  page = section;
  addEventListener('hashchange', () => { address.value = location.hash; });
  effect(show);
  follow();
}

if (session.token) begin();
else form?.addEventListener('submit', signIn);
