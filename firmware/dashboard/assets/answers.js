// Why things are as they are, and what if a board is lost: the board answers in words.

import { Action, bytes, Component, html } from '/view.js';
import { get } from '/state.js';

// A button that asks, and the answer below it. `tell` makes a list of what it follows from.
class Question extends Component {
  render({ label, path, tell }, { answer }) {
    return html`
      <p class="actions"><${Action} label=${label} act=${async () => this.setState({ answer: await get(path) })} /></p>
      <div role="status">${answer && html`<p>${answer.answer}</p>
        <ul class="facts">${tell(answer).map(([about, text]) => html`
          <li key=${about + text}><span class="quiet">${about}</span> ${text}</li>`)}</ul>`}</div>`;
  }
}

export const Why = ({ id }) => html`<${Question} key=${`why ${id}`} label="Why?" path=${`/bramble/why?of=${id}`}
  tell=${({ facts }) => facts.map(({ about, text }) => [about, text])} />`;

export const WhatIf = ({ id }) => html`<${Question} key=${`if ${id}`} label="What if this node is lost?"
  path=${`/bramble/rehearsal?lose=${id}`} tell=${consequences} />`;

function consequences({ moves, waits, volumes, images }) {
  return [
    ...moves.map(({ task, to, without }) => [task, `would run on ${to}${without ? `, without its volume ${without}` : ''}`]),
    ...waits.map(({ task, reason }) => [task, `could not be rescheduled: ${reason}`]),
    ...volumes.map(({ name, size, backup }) => [name, [
      'data unavailable',
      size != null && bytes(size),
      backup ? `last backup ${new Date(backup).toLocaleString()}` : 'no known backup',
    ].filter(Boolean).join(', ')]),
    ...images.map((image) => [image, 'no other node has this image']),
  ];
}
