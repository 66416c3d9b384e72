// A shell in a container. wterm interprets keys and escape sequences.

import { post, url } from '../../lib/api.js';
import { sentence } from '../../lib/format.js';
import { session } from '../../lib/session.js';
import { html, signal, useEffect, useLayoutEffect, useMemo, useRef } from '../../ui.js';
import { InputHandler } from '../../vendor/input.js';
import { WasmBridge } from '../../vendor/wasm-bridge.js';
import { createRenderer, ROWS } from './terminal-screen.js';

/** @import {Task, View} from '../../lib/types.js' */

const [MIN_COLUMNS, MAX_COLUMNS] = [20, 250];
const EXEC = {
  AttachStdin: true,
  AttachStdout: true,
  Tty: true,
  Env: ['TERM=xterm-256color'],
  Cmd: ['/bin/sh', '-c', 'command -v bash >/dev/null && exec bash; exec /bin/sh'],
};
// The keys that a phone's keyboard lacks: caption, key and accessible name.
const KEYS = [
  ['Esc', 'Escape'], ['Tab', 'Tab'],
  ['←', 'ArrowLeft', 'Left'], ['↓', 'ArrowDown', 'Down'], ['↑', 'ArrowUp', 'Up'], ['→', 'ArrowRight', 'Right'],
];

class Shell {
  lines = signal(/** @type {View[]} */ ([]));
  status = signal('Connecting…');
  isControlHeld = signal(false);
  isClosed = false;

  /**
   * @param {Task} task @param {HTMLElement} screen @param {HTMLElement} cell One character wide; holds the input.
   * @returns {Promise<void>}
   */
  async open(task, screen, cell) {
    const core = await WasmBridge.load('/vendor/wterm.wasm');
    /** @returns {number} */
    const columns = () => {
      const fitting = Math.floor(screen.clientWidth / cell.getBoundingClientRect().width) - 2;
      return Math.max(MIN_COLUMNS, Math.min(MAX_COLUMNS, fitting || 0));
    };
    core.init(columns(), ROWS);
    const body = { ...EXEC, ConsoleSize: [ROWS, columns()] };
    const { Id } = await post(url`/containers/${task.id}/exec`, body, { query: { node: task.board } });
    if (this.isClosed) return;
    this.connect(Id, core);
    this.input = new InputHandler(cell, (text) => this.type(text), () => core);
    this.input.textarea.removeAttribute('aria-hidden');
    this.input.textarea.setAttribute('aria-label', 'Terminal input');
    this.input.focus();
    this.sizes = new ResizeObserver(() => {
      if (!screen.isConnected || columns() === core.getCols()) return;
      core.resize(columns(), ROWS);
      // This fails only if the shell has ended, which the socket reports.
      post(url`/exec/${Id}/resize?h=${ROWS}&w=${columns()}`).catch(() => {});
    });
    this.sizes.observe(screen);
  }

  /** @param {string} id @param {WasmBridge} core @returns {void} */
  connect(id, core) {
    const draw = createRenderer(core);
    let frame = 0;
    this.socket = new WebSocket(`wss://${location.host}/api/bramble/exec/${id}/ws`, ['bramble', session.token ?? '']);
    this.socket.binaryType = 'arraybuffer';
    this.socket.onopen = () => {
      this.status.value = 'Press Shift+Tab to leave the terminal.';
    };
    this.socket.onclose = ({ wasClean }) => {
      this.status.value = wasClean ? 'The shell has exited.' : 'The connection to the shell was closed.';
    };
    this.socket.onmessage = ({ data }) => {
      core.writeRaw(new Uint8Array(data), () => {
        for (let response = core.getResponse(); response; response = core.getResponse()) this.send(response);
      });
      cancelAnimationFrame(frame);
      frame = requestAnimationFrame(() => {
        this.lines.value = draw();
      });
    };
  }

  /** @param {string} text @returns {void} */
  send(text) {
    if (this.socket?.readyState === WebSocket.OPEN) this.socket.send(text);
  }

  /** @param {string} text @returns {void} */
  type(text) {
    const isControl = this.isControlHeld.value && /^[ @-_a-z]$/.test(text);
    this.isControlHeld.value = false;
    this.send(isControl ? String.fromCharCode(text.charCodeAt(0) & 0x1f) : text);
  }

  /** @param {string} key @returns {void} */
  press(key) {
    this.input?.focus();
    if (key === 'Control') this.isControlHeld.value = !this.isControlHeld.value;
    else this.input?.handleKeyDown(new KeyboardEvent('keydown', { key }));
  }

  /** @returns {void} */
  close() {
    this.isClosed = true;
    this.socket?.close();
    this.input?.destroy();
    this.sizes?.disconnect();
  }
}

/** @param {{task: Task}} props @returns {View} */
export function Terminal({ task }) {
  const shell = useMemo(() => new Shell(), []);
  const screen = useRef(/** @type {HTMLElement | null} */ (null));
  const cell = useRef(/** @type {HTMLElement | null} */ (null));
  useEffect(() => {
    if (!screen.current || !cell.current) return;
    shell.open(task, screen.current, cell.current).catch((error) => {
      shell.status.value = sentence(error.message);
    });
    return () => shell.close();
  }, []);
  useLayoutEffect(() => {
    screen.current?.scrollTo(0, screen.current.scrollHeight);
  }, [shell.lines.value]);
  return html`
    <div class="terminal" onClick=${() => getSelection()?.isCollapsed && shell.input?.focus()}
      onKeyDownCapture=${(event) => event.key === 'Tab' && event.shiftKey && event.stopPropagation()}>
      <div class="terminal-screen" role="log" aria-label="Terminal" tabindex="0" ref=${screen}>
        ${shell.lines.value}
      </div>
      <div class="terminal-cell" ref=${cell}></div>
    </div>
    <div class="terminal-keys" role="group" aria-label="Keys" onMouseDown=${(event) => event.preventDefault()}>
      <button type="button" class="button" aria-pressed=${shell.isControlHeld.value}
        onClick=${() => shell.press('Control')}>Ctrl</button>
      ${KEYS.map(([caption, key, name]) => html`
        <button type="button" class="button" aria-label=${name} onClick=${() => shell.press(key)}>${caption}</button>`)}
    </div>
    <p class="small muted" role="status">${shell.status.value}</p>`;
}
