// Interprets the escape sequences in a log line. Bold and the colours that signal a severity are kept.

const [ESCAPE, BELL] = ['\x1b', '\x07'];
// A control sequence, a string such as a window title or a hyperlink, or a short escape.
const SEQUENCE = new RegExp(
  `${ESCAPE}(?:\\[([0-?]*)[ -/]*([@-~])|[\\]P^_][^${BELL}${ESCAPE}]*|[ -/]*[0-~])|$`,
  'g',
);
const INVISIBLE = /[^\P{Cc}\t\n]|\p{Bidi_Control}/gu;
const TONES = { 1: 'text-bad', 2: 'text-good', 3: 'text-warning' };

/** @typedef {{tone: string, weight: string}} Style */
/** @typedef {{text: string, classes: string}} Span */

/** @param {Style} style @param {number[]} codes @returns {void} */
function applyCodes(style, codes) {
  for (let index = 0; index < codes.length; index++) {
    const code = codes[index];
    if (code === 0 || code === 22) style.weight = '';
    if (code === 1) style.weight = 'strong';
    if (code === 0 || [3, 9].includes(Math.floor(code / 10))) style.tone = TONES[code % 10] ?? '';
    // An indexed or RGB colour takes arguments.
    if (code === 38 || code === 48) index += codes[index + 1] === 5 ? 2 : 4;
  }
}

/** @param {string} raw @returns {Span[]} */
export function parseAnsi(raw) {
  // Text that a carriage return would overwrite stays visible.
  const line = raw.trimEnd().replaceAll('\r', ' ');
  const style = { tone: '', weight: '' };
  /** @type {Span[]} */
  const spans = [];
  let start = 0;
  for (const match of line.matchAll(SEQUENCE)) {
    const text = line.slice(start, match.index).replace(INVISIBLE, '');
    if (text) spans.push({ text, classes: `${style.tone} ${style.weight}`.trim() });
    if (match[2] === 'm') applyCodes(style, match[1].split(';').map(Number));
    start = match.index + match[0].length;
  }
  return spans;
}
