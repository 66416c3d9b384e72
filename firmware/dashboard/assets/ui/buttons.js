// Buttons and menus.

import { mayChange } from '../lib/access.js';
import { useLayoutEffect, useRef, useState } from '../vendor/hooks.mjs';
import { classes, html, Icon } from './html.js';
import { reportingErrors, toast } from './toasts.js';

/** @import {View} from '../lib/types.js' */
/**
 * A read-only session can select only links, and items that merely `read`.
 * @typedef {{
 *   label: string, icon?: string, onSelect?: () => unknown, href?: string, danger?: boolean, disabled?: boolean,
 *   reads?: boolean,
 * }} MenuItem
 */

const MENU_GAP = 6;

/**
 * A button, or a link that looks like one. It is busy while `onClick` runs, and shows a failure as a toast.
 * `label` names a button that has only an icon. One that `changes` something is disabled in a read-only session.
 * @type {(props: {
 *   kind?: 'primary' | 'danger' | 'ghost', icon?: string, small?: boolean, href?: string, disabled?: boolean,
 *   changes?: boolean, busy?: boolean, label?: string, onClick?: (event: MouseEvent) => unknown, children?: View,
 * }) => View}
 */
export function Button({ kind, icon, small, href, disabled, changes, busy, label, onClick, children, ...attributes }) {
  disabled ||= changes && !mayChange();
  const [isRunning, setRunning] = useState(false);
  const isBusy = busy || isRunning;
  const shared = {
    class: classes('button', kind, small && 'compact', !children && 'icon-only'),
    'aria-label': label,
    title: label,
    ...attributes,
  };
  const symbol = isBusy ? html`<span class="spinner" />` : icon && html`<${Icon} name=${icon} />`;
  if (href && !disabled) return html`<a href=${href} onClick=${onClick} ...${shared}>${symbol}${children}</a>`;

  /** @type {(event: MouseEvent) => Promise<void>} */
  const click = async (event) => {
    if (isBusy) return event.preventDefault();
    const result = onClick?.(event);
    if (!(result instanceof Promise)) return;
    setRunning(true);
    await result.finally(() => setRunning(false));
  };
  // A busy button is not `disabled`, because it would lose the keyboard focus.
  return html`<button type="button" disabled=${disabled} aria-disabled=${isBusy || undefined} ...${shared}
    onClick=${(event) => reportingErrors(() => click(event))}>${symbol}${children}</button>`;
}

/** @type {(props: {text: string, label?: string}) => View} */
export function CopyButton({ text, label = 'Copy' }) {
  return html`<${Button} kind="ghost" small icon="copy" label=${label}
    onClick=${() => navigator.clipboard.writeText(text).then(() => toast('Copied to the clipboard.'))} />`;
}

/** @type {(props: {text: string}) => View} */
export const Code = ({ text }) => html`<div class="code"><pre>${text}</pre><${CopyButton} text=${text} /></div>`;

/** @type {(props: {label: string, items: (MenuItem | false | null | undefined)[], children?: View}) => View} */
export function Menu({ label, items, children }) {
  const [anchor, setAnchor] = useState(/** @type {HTMLElement | null} */ (null));
  return html`<span class="menu-anchor">
    <${Button} kind="ghost" icon="ellipsis" label=${label} aria-haspopup="menu" aria-expanded=${Boolean(anchor)}
      onClick=${(event) => setAnchor(anchor ? null : event.currentTarget)}>${children}<//>
    ${anchor && html`<${MenuList} ...${{ label, anchor }} items=${items.filter(Boolean)}
      onClose=${() => setAnchor(null)} />`}
  </span>`;
}

/** Places a menu below its button, or above if it does not fit. @type {(menu: HTMLElement, anchor: Element) => void} */
function placeMenu(menu, anchor) {
  const { top, right, bottom } = anchor.getBoundingClientRect();
  const height = menu.offsetHeight + MENU_GAP;
  menu.style.top = `${bottom + height < innerHeight ? bottom + MENU_GAP : Math.max(MENU_GAP, top - height)}px`;
  menu.style.left = `${Math.max(MENU_GAP, right - menu.offsetWidth)}px`;
}

/** @type {(props: {label: string, anchor: HTMLElement, items: MenuItem[], onClose: () => void}) => View} */
function MenuList({ label, anchor, items, onClose }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  /** @type {() => HTMLButtonElement[]} */
  const enabled = () => [...(element.current?.querySelectorAll('button') ?? [])].filter((it) => !it.disabled);

  useLayoutEffect(() => {
    const menu = element.current;
    if (!menu) return;
    menu.showPopover();
    placeMenu(menu, anchor);
    (enabled()[0] ?? menu).focus();
    const listeners = new AbortController();
    const options = { signal: listeners.signal, capture: true };
    for (const name of ['scroll', 'resize']) addEventListener(name, () => placeMenu(menu, anchor), options);
    addEventListener('pointerdown', (event) => {
      if (!event.composedPath().some((it) => it === menu || it === anchor)) onClose();
    }, options);
    return () => listeners.abort();
  }, []);

  /** @type {(chosen?: MenuItem) => void} */
  const close = (chosen) => {
    anchor.focus();
    onClose();
    if (chosen?.href) location.assign(chosen.href);
    if (chosen?.onSelect) reportingErrors(chosen.onSelect);
  };
  /** @type {(event: KeyboardEvent) => void} */
  const onKeyDown = (event) => {
    const buttons = enabled();
    const index = buttons.findIndex((it) => it.matches(':focus'));
    const next = { ArrowDown: (index + 1) % buttons.length, ArrowUp: index - 1, Home: 0, End: -1 }[event.key];
    if (next !== undefined || event.key === 'Escape') event.preventDefault();
    if (next !== undefined) buttons.at(next)?.focus();
    if (['Escape', 'Tab'].includes(event.key)) close();
  };
  return html`<div class="menu" popover="manual" role="menu" tabindex="-1" aria-label=${label} ref=${element}
    onKeyDown=${onKeyDown}>
    ${items.map((item) => html`<button key=${item.label} type="button" role="menuitem" tabindex="-1"
      class=${classes(item.danger && 'text-bad')} disabled=${item.disabled || !(item.reads || item.href || mayChange())}
      onClick=${() => close(item)}>
      ${item.icon && html`<${Icon} name=${item.icon} />`}${item.label}
    </button>`)}
  </div>`;
}
