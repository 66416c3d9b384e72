// CodeMirror as a component. In a shadow root it uses constructed style sheets, which the CSP allows.

import { html, useLayoutEffect, useRef } from '../../ui.js';
import * as bundle from '../../vendor/codemirror.js';

/** @type {any} The minified bundle has no types. */
const cm = bundle;

const theme = cm.EditorView.theme({
  '&': { height: '100%', color: 'var(--text)' },
  '&.cm-focused': { outline: 'none' },
  '.cm-scroller': { fontFamily: 'var(--font-mono)', lineHeight: '1.6' },
  '.cm-content': { padding: '10px 0', caretColor: 'var(--text)' },
  '.cm-gutters': { background: 'var(--surface)', color: 'var(--muted)', border: 'none' },
  '.cm-lineNumbers .cm-gutterElement': { minWidth: '40px', paddingRight: '10px' },
  '.cm-activeLineGutter': { background: 'none', color: 'var(--text)', fontWeight: '600' },
  '.cm-error-line': { background: 'var(--bad-soft)', boxShadow: 'inset 3px 0 var(--bad)' },
  '.cm-panels': { background: 'var(--surface-muted)', color: 'var(--text)', borderColor: 'var(--border)' },
  '.cm-panel button, .cm-textfield': { background: 'var(--surface)', color: 'var(--text)', fontSize: 'inherit' },
});

const highlighting = cm.HighlightStyle.define([
  { tag: cm.tags.propertyName, color: 'var(--stack-key)' },
  { tag: [cm.tags.string, cm.tags.labelName, cm.tags.typeName], color: 'var(--stack-string)' },
  { tag: cm.tags.comment, color: 'var(--muted)', fontStyle: 'italic' },
]);

const yaml = [cm.yaml(), cm.syntaxHighlighting(highlighting), cm.keymap.of([{ key: 'Enter', run: indentAfterKey }])];
const errorMark = new cm.Compartment();

/**
 * @typedef {object} CodeProps
 * @property {string} path
 * @property {string} text
 * @property {{line: number}} [error] The line is marked and gets the cursor.
 * @property {(text: string) => void} [onChange] Without it, the text is read-only.
 */

/**
 * Each file keeps its cursor and undo history while another one is shown.
 * @param {CodeProps} props
 * @returns {import('../../lib/types.js').View}
 */
export function CodeEditor({ path, text, error, onChange }) {
  const host = useRef(/** @type {HTMLElement | null} */ (null));
  const editor = useRef({ view: /** @type {any} */ (null), path: '', states: new Map(), onChange }).current;
  editor.onChange = onChange;
  useLayoutEffect(() => {
    const root = host.current?.attachShadow({ mode: 'open' });
    editor.view = new cm.EditorView({ root, parent: root });
    return () => editor.view.destroy();
  }, []);
  useLayoutEffect(() => {
    const { view, states } = editor;
    if (editor.path) states.set(editor.path, view.state);
    editor.path = path;
    let state = states.get(path);
    if (state?.doc.toString() !== text || state.readOnly !== !onChange) {
      state = createState({ path, text, onChange: onChange && ((edited) => editor.onChange?.(edited)) });
    }
    if (state !== view.state) view.setState(state);
  }, [path, text, !onChange]);
  useLayoutEffect(() => markError(editor.view, error?.line ?? 0), [path, error]);
  return html`<div class="stack-code" ref=${host}></div>`;
}

/**
 * @param {CodeProps} props
 * @returns {unknown}
 */
function createState({ path, text, onChange }) {
  const keys = [...cm.defaultKeymap, ...cm.historyKeymap, ...cm.searchKeymap, cm.indentWithTab];
  const extensions = [
    theme,
    cm.lineNumbers(),
    cm.highlightActiveLineGutter(),
    cm.highlightSpecialChars({ addSpecialChars: /\u00a0/ }),
    cm.history(),
    cm.search({ top: true }),
    /\.ya?ml$/i.test(path) ? yaml : [],
    cm.keymap.of(keys),
    errorMark.of([]),
    cm.EditorView.domEventHandlers({ beforeinput: replaceSelection }),
    cm.EditorState.readOnly.of(!onChange),
    cm.EditorView.contentAttributes.of({ 'aria-label': `Contents of ${path}`, tabindex: '0' }),
    cm.EditorView.updateListener.of((update) => update.docChanged && onChange?.(update.state.doc.toString())),
  ];
  return cm.EditorState.create({ doc: text, extensions });
}

/**
 * @param {any} view
 * @returns {boolean} Whether the cursor was after a key without a value, and is now on an indented line below it.
 */
function indentAfterKey(view) {
  const { doc, selection, readOnly } = view.state;
  const line = doc.lineAt(selection.main.from);
  const indentation = line.text.match(/^([ -]*)[^\s#]+: *$/)?.[1];
  if (readOnly || indentation === undefined || selection.main.from !== line.to) return false;
  view.dispatch(view.state.replaceSelection(`\n${' '.repeat(indentation.length + 2)}`), { scrollIntoView: true });
  return true;
}

/**
 * When Chromium replaces highlighted text itself, it copies the colour to an inline style, which violates the CSP.
 * @param {InputEvent} event
 * @param {any} view
 * @returns {boolean} Whether the event was handled.
 */
function replaceSelection(event, view) {
  if (view.state.readOnly) return true;
  // The editor's own selection can lag behind the shadow root's, which only Chromium has.
  const selection = view.root.getSelection?.();
  if (event.inputType !== 'insertText' || event.data === null || selection?.type !== 'Range') return false;
  const anchor = view.posAtDOM(selection.anchorNode, selection.anchorOffset);
  const head = view.posAtDOM(selection.focusNode, selection.focusOffset);
  if (view.state.selection.main.empty) view.dispatch({ selection: { anchor, head } });
  view.dispatch(view.state.replaceSelection(event.data), { userEvent: 'input.type', scrollIntoView: true });
  return true;
}

/**
 * @param {any} view
 * @param {number} line From 1; 0 removes the mark.
 * @returns {void}
 */
function markError(view, line) {
  if (line === 0) {
    view.dispatch({ effects: errorMark.reconfigure([]) });
    return;
  }
  const { from } = view.state.doc.line(Math.min(line, view.state.doc.lines));
  const marks = cm.Decoration.set([cm.Decoration.line({ class: 'cm-error-line' }).range(from)]);
  const effects = errorMark.reconfigure(cm.EditorView.decorations.of(marks));
  view.dispatch({ effects, selection: { anchor: from }, scrollIntoView: true });
  view.focus();
}
