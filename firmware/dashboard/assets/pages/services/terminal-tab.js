// Selects a task, and loads the terminal when a shell is opened.

import { node, taskName, tasksOf } from '../../lib/live.js';
import { href } from '../../lib/router.js';
import { Button, Card, Empty, html, Resource, SelectField, useModule, useState } from '../../ui.js';

/** @import {Service, Task, View} from '../../lib/types.js' */

/** @param {{task: Task}} props @returns {View} */
function LazyTerminal({ task }) {
  const module = useModule(() => import('./terminal.js'));
  return html`<${Resource} of=${module}>${({ Terminal }) => html`<${Terminal} task=${task} />`}<//>`;
}

/** @param {{service: Service}} props @returns {View} */
export function TerminalTab({ service }) {
  const [choice, setChoice] = useState('');
  const [opened, setOpened] = useState(/** @type {{task: Task, key: number} | null} */ (null));
  const running = tasksOf(service.id).filter((it) => it.state === 'running' && node(it.board)?.state === 'ready');
  const task = running.find((it) => it.id === choice) ?? running[0];
  const options = running.map((it) => ({ value: it.id, label: `${taskName(it)} on ${node(it.board)?.name}` }));
  const actions = task && html`
    <${SelectField} inline label="Task" value=${task.id} onChange=${setChoice} options=${options} />
    <${Button} changes kind="primary" icon="terminal"
      onClick=${() => setOpened({ task, key: Date.now() })}>Open a shell<//>`;
  return html`<${Card} title=${opened ? `Shell in ${taskName(opened.task)}` : 'Shell'} actions=${actions}>
    ${opened
      ? html`<div class="column"><${LazyTerminal} key=${opened.key} task=${opened.task} /></div>`
      : html`<${Empty} icon="terminal" title=${task ? 'Run commands in a container' : 'No running task'}
        actions=${!task && html`<${Button} href=${href('services', service.name, 'files')}>Edit its files<//>`}>
        A shell needs a running task whose image has /bin/sh. A restarted task lacks the changes outside volumes.
      <//>`}
  <//>`;
}
