// The last lines that a failed task wrote, which usually name the cause.

import { request, url } from '../../lib/api.js';
import { html, useRef, useResource } from '../../ui.js';
import { parseAnsi } from '../services/ansi.js';
import { DOCKER_QUERY, dockerEntries } from '../services/log-buffer.js';

const LINES = 10;
const LINE_LENGTH = 400;

/** @type {(task: string, signal: AbortSignal) => Promise<string>} */
async function lastLines(task, signal) {
  const response = await request(url`/tasks/${task}/logs`, { query: { ...DOCKER_QUERY, tail: LINES }, signal });
  const lines = [];
  for await (const { raw } of dockerEntries(response)) lines.push(parseAnsi(raw).map((span) => span.text).join(''));
  return lines
    .map((line) => (line.length > LINE_LENGTH ? `${line.slice(0, LINE_LENGTH)}…` : line.trimEnd()))
    .join('\n');
}

/** @type {(props: {task: string}) => import('../../lib/types.js').View} */
export function LastOutput({ task }) {
  const { data, isLoading } = useResource((signal) => lastLines(task, signal), [task]);
  // In a crash loop, the buttons below would jump with every new task.
  const shown = useRef('');
  if (!isLoading) shown.current = data ?? '';
  return shown.current && html`<figure>
    <figcaption class="strong small">Its last output</figcaption>
    <pre>${shown.current}</pre>
  </figure>`;
}
