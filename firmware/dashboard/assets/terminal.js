// A shell in a container. wterm knows what keys and escapes mean. The screen is drawn here, of text nodes alone:
// nothing that a container writes becomes markup or a link.

import { InputHandler } from '/vendor/input.js';
import { WasmBridge } from '/vendor/wasm-bridge.js';
import { ask, session } from '/state.js';
import { Component, html } from '/view.js';

const ROWS = 24;
const COLUMNS_MAX = 250;
const SHELL = ['/bin/sh', '-c', 'command -v bash >/dev/null && exec bash; exec /bin/sh'];
const [BOLD, ITALIC, UNDERLINE, REVERSE, USUAL] = [1, 4, 8, 32, 256];
const NAMED = '111 f77 6c7 db6 7af d9d 5cc ddd 999 f99 8e9 fd8 9cf fbf 7ee fff'.split(' ');

function colour(number) {
  if (number < 16) return `#${NAMED[number]}`;
  const cube = (size) => (Math.floor((number - 16) / size) % 6) * 51;
  return `rgb(${[36, 6, 1].map(number < 232 ? cube : () => 10 * (number - 232) + 8)})`;
}

function look({ fg, bg, flags }) {
  const colours = [colour(fg === USUAL ? 7 : fg), colour(bg === USUAL ? 0 : bg)];
  const [color, background] = flags & REVERSE ? colours.reverse() : colours;
  const when = (flag, word) => (flags & flag ? word : '');
  return { color, background, fontWeight: when(BOLD, 'bold'), fontStyle: when(ITALIC, 'italic'), textDecoration: when(UNDERLINE, 'underline') };
}

// A line, as runs of cells that look alike.
function line(length, cellAt, cursor, key) {
  const runs = [];
  for (let column = 0; column < length; column++) {
    const cell = cellAt(column);
    // The second half of a wide letter.
    if (cell.width === 0) continue;
    if (column === cursor) cell.flags ^= REVERSE;
    if (['fg', 'bg', 'flags'].some((part) => runs.at(-1)?.[part] !== cell[part])) runs.push({ ...cell, text: '' });
    runs.at(-1).text += cell.char >= 32 && cell.char <= 0x10ffff ? String.fromCodePoint(cell.char) : ' ';
  }
  return html`<div key=${key}>${runs.map((run) => html`<span style=${look(run)}>${run.text}</span>`)}</div>`;
}

export class Terminal extends Component {
  state = { lines: [], note: 'Press Shift+Tab to leave the terminal.' };
  // The lines that have left the screen, by their number: they do not change.
  past = new Map();

  componentDidMount() { this.opening = this.open().catch((error) => this.setState({ note: error.message })); }

  async componentWillUnmount() {
    await this.opening;
    this.socket?.close();
    this.input?.destroy();
    this.sizes?.disconnect();
  }

  async open() {
    const { frame, screen, keys } = this;
    const core = this.core = await WasmBridge.load('/vendor/wterm.wasm');
    const columns = () => Math.max(20, Math.min(COLUMNS_MAX, Math.floor(screen.clientWidth / keys.getBoundingClientRect().width) - 2) || 0);
    core.init(columns(), ROWS);
    const body = { AttachStdin: true, AttachStdout: true, Tty: true, ConsoleSize: [ROWS, columns()], Env: ['TERM=xterm-256color'], Cmd: SHELL };
    const { Id } = await (await ask(`/containers/${this.props.container}/exec`, { method: 'POST', body })).json();
    const socket = this.socket = new WebSocket(`wss://${location.host}/api/bramble/exec/${Id}/ws`, ['bramble', session.token]);
    const send = (text) => socket.readyState === WebSocket.OPEN && socket.send(text);
    socket.binaryType = 'arraybuffer';
    socket.onclose = () => this.setState({ note: 'The shell has exited.' });
    socket.onmessage = ({ data }) => {
      core.writeRaw(new Uint8Array(data), () => { for (let answer; (answer = core.getResponse());) send(answer); });
      this.drawing ??= requestAnimationFrame(() => this.draw(screen));
    };
    this.input = new InputHandler(keys, send, () => core);
    this.input.textarea.removeAttribute('aria-hidden');
    this.input.textarea.setAttribute('aria-label', 'Terminal input');
    this.input.focus();
    frame.addEventListener('keydown', (event) => event.key === 'Tab' && event.shiftKey && event.stopPropagation(), true);
    frame.addEventListener('click', () => getSelection().isCollapsed && this.input.focus());
    this.sizes = new ResizeObserver(() => {
      if (!frame.isConnected || columns() === core.getCols()) return;
      core.resize(columns(), ROWS);
      ask(`/exec/${Id}/resize?h=${ROWS}&w=${columns()}`, { method: 'POST' }).catch(() => {});
    });
    this.sizes.observe(screen);
  }

  draw(screen) {
    this.drawing = null;
    const { core } = this;
    const [kept, gone, cursor] = [core.getScrollbackCount(), core.getScrollbackDiscardedCount(), core.getCursor()];
    this.past = new Map(Array.from({ length: kept }, (_, place) => {
      const [number, back] = [gone + place, kept - 1 - place];
      return [number, this.past.get(number) ?? line(core.getScrollbackLineLen(back), (at) => core.getScrollbackCell(back, at), -1, number)];
    }));
    const present = Array.from({ length: ROWS }, (_, row) => (
      line(core.getCols(), (at) => core.getCell(row, at), cursor.visible && cursor.row === row ? cursor.col : -1, `row ${row}`)));
    this.setState({ lines: [...this.past.values(), ...present] }, () => { screen.scrollTop = screen.scrollHeight; });
  }

  render(_, { lines, note }) {
    const keep = (name) => (element) => { this[name] = element; };
    return html`<div class="terminal" ref=${keep('frame')}>
        <div class="screen" role="log" aria-label="Terminal" tabindex="0" ref=${keep('screen')}>${lines}</div>
        <div class="keys" ref=${keep('keys')}></div>
      </div>
      <p class="quiet" role="status">${note}</p>`;
  }
}
