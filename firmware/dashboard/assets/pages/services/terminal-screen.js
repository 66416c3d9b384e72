// Draws wterm's screen with text nodes only, so that a container's output never becomes markup or a link.

import { html } from '../../ui.js';

/** @import {View} from '../../lib/types.js' */
/** @typedef {{char: number, fg: number, bg: number, flags: number, width?: number}} Cell */

export const ROWS = 24;
const [BOLD, ITALIC, UNDERLINE, REVERSE] = [1, 4, 8, 32];
const DEFAULT_COLOUR = 256;
const PALETTE = '111 f77 6c7 db6 7af d9d 5cc ddd 999 f99 8e9 fd8 9cf fbf 7ee fff'.split(' ');

/** @param {number} index One of xterm's 256 colours. @returns {string} */
function colour(index) {
  if (index < 16) return `#${PALETTE[index]}`;
  if (index >= 232) return `rgb(${Array(3).fill(10 * (index - 232) + 8)})`;
  return `rgb(${[36, 6, 1].map((step) => (Math.floor((index - 16) / step) % 6) * 51)})`;
}

/** @param {Cell} cell @returns {Record<string, string>} */
function styleOf({ fg, bg, flags }) {
  const colours = [colour(fg === DEFAULT_COLOUR ? 7 : fg), colour(bg === DEFAULT_COLOUR ? 0 : bg)];
  const [color, background] = flags & REVERSE ? colours.reverse() : colours;
  return {
    color,
    background,
    fontWeight: flags & BOLD ? 'bold' : '',
    fontStyle: flags & ITALIC ? 'italic' : '',
    textDecoration: flags & UNDERLINE ? 'underline' : '',
  };
}

/**
 * @param {string | number} key @param {number} length @param {(column: number) => Cell} cellAt
 * @param {number} [cursor] @returns {View}
 */
function drawLine(key, length, cellAt, cursor) {
  /** @type {(Cell & {text: string})[]} */
  const runs = [];
  for (let column = 0; column < length; column++) {
    const cell = cellAt(column);
    // The second half of a wide character.
    if (cell.width === 0) continue;
    if (column === cursor) cell.flags ^= REVERSE;
    if (['fg', 'bg', 'flags'].some((part) => runs.at(-1)?.[part] !== cell[part])) runs.push({ ...cell, text: '' });
    runs[runs.length - 1].text += cell.char >= 32 && cell.char <= 0x10ffff ? String.fromCodePoint(cell.char) : ' ';
  }
  return html`<div key=${key}>${runs.map((run) => html`<span style=${styleOf(run)}>${run.text}</span>`)}</div>`;
}

/**
 * @param {import('../../vendor/wasm-bridge.js').WasmBridge} core
 * @returns {() => View[]} Draws the scrollback, whose lines are cached, and the screen.
 */
export function createRenderer(core) {
  let scrollback = new Map();
  return () => {
    const [kept, discarded, cursor] = [core.getScrollbackCount(), core.getScrollbackDiscardedCount(), core.getCursor()];
    scrollback = new Map(Array.from({ length: kept }, (_, index) => {
      const [number, offset] = [discarded + index, kept - 1 - index];
      const line = scrollback.get(number)
        ?? drawLine(number, core.getScrollbackLineLen(offset), (column) => core.getScrollbackCell(offset, column));
      return [number, line];
    }));
    const screen = Array.from({ length: ROWS }, (_, row) => {
      const cursorColumn = cursor.visible && cursor.row === row ? cursor.col : undefined;
      return drawLine(`row ${row}`, core.getCols(), (column) => core.getCell(row, column), cursorColumn);
    });
    return [...scrollback.values(), ...screen];
  };
}
