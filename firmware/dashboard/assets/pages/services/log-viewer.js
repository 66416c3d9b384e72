// Shows any log, with search, follow and download.

import { saveFile } from '../../lib/api.js';
import { count } from '../../lib/format.js';
import { connection, isVisible } from '../../lib/live.js';
import {
  Button, Card, Checkbox, html, loadStyles, SearchField, SelectField, toast, useEffect, useLayoutEffect, useMemo,
  useRef, useState,
} from '../../ui.js';
import { parseAnsi } from './ansi.js';
import { LogBuffer } from './log-buffer.js';

await loadStyles('/pages/services.css');

/** @import {View} from '../../lib/types.js' */
/** @import {Entry, Line} from './log-buffer.js' */
/** @typedef {(query: {follow?: boolean, tail: number}, signal?: AbortSignal) => Promise<AsyncIterable<Entry>>} Open */

const [VIEW_LINES, VIEW_CHARACTERS] = [5000, 2_000_000];
const [DOWNLOAD_LINES, DOWNLOAD_CHARACTERS] = [200_000, 32_000_000];
const PAGE_LINES = 300;
const RENDER_INTERVAL = 250;
const RETRY_DELAY = 3000;
const TIME = new Intl.DateTimeFormat(undefined, {
  month: 'short', day: '2-digit', hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23',
});

/**
 * Follows a log while the page is visible. It reconnects when `route` changes, and repeats no line.
 * @param {Open} open @param {string} route @returns {{lines: Line[], error: string | null}} null while connecting
 */
function useLog(open, route) {
  const buffer = useMemo(() => new LogBuffer(VIEW_LINES, VIEW_CHARACTERS), []);
  const [lines, setLines] = useState(/** @type {Line[]} */ ([]));
  const [error, setError] = useState(/** @type {string | null} */ (null));
  const isActive = isVisible.value && connection.value !== 'lost';
  useEffect(() => {
    if (!isActive) return;
    const controller = new AbortController();
    let [rendered, retry] = [-1, 0];
    const timer = setInterval(() => {
      if (rendered !== buffer.added) setLines(buffer.snapshot());
      rendered = buffer.added;
    }, RENDER_INTERVAL);
    /** @returns {Promise<void>} */
    const read = async () => {
      const newest = new Map(buffer.snapshot().map((line) => [line.origin, line.time]));
      try {
        const entries = await open({ follow: true, tail: VIEW_LINES }, controller.signal);
        setError('');
        for await (const entry of entries) {
          const seen = newest.get(entry.origin);
          if (seen === undefined || entry.time > seen) buffer.add(entry);
        }
      } catch (failure) {
        if (!controller.signal.aborted) setError(failure.message);
      }
      if (!controller.signal.aborted) retry = setTimeout(read, RETRY_DELAY);
    };
    read();
    return () => {
      controller.abort();
      clearInterval(timer);
      clearTimeout(retry);
    };
  }, [route, isActive]);
  return { lines, error };
}

/** @param {Open} open @param {string} name @returns {Promise<void>} */
async function downloadLog(open, name) {
  const buffer = new LogBuffer(DOWNLOAD_LINES, DOWNLOAD_CHARACTERS);
  let warning = '';
  for await (const entry of await open({ tail: DOWNLOAD_LINES + 1 })) {
    if (entry.isWarning) warning = entry.raw;
    else buffer.add(entry);
  }
  const rows = buffer.snapshot().map((line) => `${[line.time, line.label, line.text].filter(Boolean).join(' ')}\n`);
  saveFile(new Blob([...rows, warning]), `${name}.log`);
  if (warning) toast('The file is incomplete, because a node did not respond.', 'warning');
  if (rows.length < buffer.added) toast(`The file has only the newest ${count(rows.length, 'line')}.`, 'warning');
}

/** @param {{line: Line, pattern: RegExp | null}} props @returns {View} */
function Row({ line, pattern }) {
  return useMemo(() => {
    const time = Date.parse(line.time);
    const content = pattern
      ? line.text.split(pattern).map((part, index) => (index % 2 ? html`<mark>${part}</mark>` : part))
      : parseAnsi(line.raw).map(({ text, classes }) => (classes ? html`<span class=${classes}>${text}</span>` : text));
    return html`<div class="log-line">
      ${!Number.isNaN(time) && html`<time class="muted" title=${line.time}>${TIME.format(time)} </time>`}
      ${line.label && html`<span class="log-task muted" title=${`Task ${line.origin}`}>${line.label} </span>`}
      <span class="log-text">${content}</span>
    </div>`;
  }, [line, pattern]);
}

/**
 * Scrolling up stops following, so that the lines stay in place.
 * @param {{lines: Line[], pattern: RegExp | null, isFollowing: boolean, onPause: () => void, empty: string}} props
 * @returns {View}
 */
function Rows({ lines, pattern, isFollowing, onPause, empty }) {
  const frame = useRef(/** @type {HTMLElement | null} */ (null));
  const distanceFromEnd = useRef(0);
  const [limit, setLimit] = useState(PAGE_LINES);
  useLayoutEffect(() => {
    if (isFollowing) frame.current?.scrollTo(0, frame.current.scrollHeight);
  });
  useLayoutEffect(() => frame.current?.scrollTo(0, frame.current.scrollHeight - distanceFromEnd.current), [limit]);
  /** @param {{currentTarget: HTMLElement}} event @returns {void} */
  const onScroll = ({ currentTarget }) => {
    distanceFromEnd.current = currentTarget.scrollHeight - currentTarget.scrollTop;
    if (isFollowing && distanceFromEnd.current > currentTarget.clientHeight + 40) onPause();
  };
  /** @returns {void} */
  const showEarlier = () => {
    if (frame.current) onScroll({ currentTarget: frame.current });
    if (isFollowing) onPause();
    setLimit(limit + PAGE_LINES);
  };
  const shown = lines.slice(-limit);
  const style = { '--task-width': `${Math.max(0, ...shown.map((line) => line.label?.length ?? 0))}ch` };
  return html`<div class="log-lines" role="log" aria-label="Log" aria-live="off" tabindex="0"
    ref=${frame} style=${style} onScroll=${onScroll}>
    ${lines.length > limit && html`<div class="log-note">
      <${Button} small onClick=${showEarlier}>Show earlier lines<//>
    </div>`}
    ${shown.map((line) => html`<${Row} key=${line.key} line=${line} pattern=${pattern} />`)}
    ${lines.length === 0 && html`<p class="log-note muted">${empty}</p>`}
  </div>`;
}

/**
 * Give it a new `key` to show another log.
 * @param {{name: string, open: Open, route?: string}} props @returns {View}
 */
export function LogViewer({ name, open, route = '' }) {
  const { lines, error } = useLog(open, route);
  const [search, setSearch] = useState('');
  const [task, setTask] = useState('');
  const [paused, setPaused] = useState(/** @type {Line[] | null} */ (null));
  const pattern = useMemo(() => (search ? new RegExp(`(${search.replace(/\W/g, '\\$&')})`, 'i') : null), [search]);
  const all = paused ?? lines;
  const labels = [...new Set([task, ...all.map((line) => line.label)])].filter(Boolean).sort();
  const options = [{ value: '', label: 'All tasks' }, ...labels.map((label) => ({ value: label, label }))];
  const matching = all.filter((line) => (!task || line.label === task) && (!pattern || pattern.test(line.text)));
  const empty = all.length > 0 ? 'No lines match.' : 'No log output yet.';
  return html`<${Card} flush>
    <div class="log-bar row">
      <${SearchField} label="Search logs" value=${search} onInput=${setSearch} />
      ${(task || labels.length > 1) && html`
        <${SelectField} inline label="Task" value=${task} onChange=${setTask} options=${options} />`}
      <span class="grow"></span>
      <${Checkbox} label="Follow" checked=${!paused} onChange=${(isOn) => setPaused(isOn ? null : lines)} />
      <${Button} icon="download" label="Download" onClick=${() => downloadLog(open, name)} />
    </div>
    <${Rows} lines=${matching} pattern=${pattern} isFollowing=${!paused} onPause=${() => setPaused(lines)}
      empty=${error === null ? 'Loading the log…' : error ? 'The log is unavailable.' : empty} />
    <div class="log-bar row between small muted">
      <span>${matching.length < all.length && `${matching.length} of `}${count(all.length, 'line')}
        ${all.length >= VIEW_LINES && '. Download the log for older ones.'}</span>
      ${error && html`<span class="text-bad" role="alert">Failed to read the log: ${error}</span>`}
      ${paused && html`<span>Paused</span>`}
    </div>
  <//>`;
}
