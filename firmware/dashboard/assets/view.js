// What all views write with.

import { Component, h } from '/vendor/preact.mjs';
import htm from '/vendor/htm.module.js';

export const html = htm.bind(h);
export { Component };

const UNITS = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']];

// A duration as people say it: its largest unit.
export function duration(milliseconds) {
  const seconds = Math.max(0, Math.round(milliseconds / 1000));
  const [size, unit] = UNITS.find(([size]) => seconds >= size) ?? UNITS.at(-1);
  return `${Math.floor(seconds / size)} ${unit}`;
}

export function group(list, key) {
  const groups = new Map();
  for (const item of list) groups.set(key(item), [...(groups.get(key(item)) ?? []), item]);
  return groups;
}

export function bytes(number) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, number)) / 10));
  const value = number / 2 ** (10 * power);
  return `${value.toFixed(value < 10 && power > 1 ? 1 : 0)} ${['B', 'kB', 'MB', 'GB', 'TB'][power]}`;
}

// The colour of a service, the same on every board and each day.
export function hue(name) {
  let sum = 0;
  for (const letter of name) sum = (sum * 31 + letter.codePointAt(0)) % 65521;
  // The golden angle: numbers that follow each other are far apart.
  return { '--hue': Math.round((sum * 137.508) % 360) };
}

// A button that is out of use while what it does is under way, and says what went wrong.
export class Action extends Component {
  async act() {
    const question = this.props.question;
    if (question && !window.confirm(question)) return;
    this.setState({ busy: true, error: '' });
    try {
      await this.props.act();
      this.setState({ busy: false });
    } catch (error) {
      this.setState({ busy: false, error: error.message });
    }
  }

  render({ label, kind, disabled }, { busy, error }) {
    return html`<span class="action">
      <button type="button" class=${kind} disabled=${busy || disabled} onClick=${() => this.act()}>${label}</button>
      ${error && html`<span class="error" role="alert">${error}</span>`}
    </span>`;
  }
}

export function Notice({ title, children }) {
  return html`<div class="notice"><p><strong>${title}</strong> ${children}</p></div>`;
}
