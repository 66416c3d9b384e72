// The icon of an application, or else its initial.

import { cachedIcon, entryPath, loadIcon, useInstalledApp } from '../lib/apps.js';
import { useIsNear } from '../lib/hooks.js';
import { useEffect, useRef, useState } from '../vendor/hooks.mjs';
import { classes, html } from './html.js';

/** @import {Entry} from '../lib/apps.js' */
/** @import {View} from '../lib/types.js' */

/** The same name always gets the same colour. @type {(name: string) => number} */
const hueOf = (name) => [...name].reduce((hue, letter) => (hue * 31 + letter.charCodeAt(0)) % 360, 0);

/** @type {(props: {name: string, entry?: Entry}) => View} */
function Tile({ name, entry }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  // Empty after a failure: the icon is decoration, so the initial takes its place.
  const [source, setSource] = useState(entry && entry.HasIcon !== false ? cachedIcon(entry) : '');
  const isNear = useIsNear(element);
  useEffect(() => {
    if (!entry || !isNear || source !== undefined) return undefined;
    const loading = new AbortController();
    loadIcon(entry, loading.signal).then(setSource, () => loading.signal.aborted || setSource(''));
    return () => loading.abort();
  }, [isNear]);
  return html`<span class=${classes('tile', source ? 'picture' : 'initial')} aria-hidden="true" ref=${element}
    style=${{ '--hue': String(hueOf(name)) }}>
    ${source ? html`<img src=${source} alt="" onError=${() => setSource('')} />` : [...name][0]}
  </span>`;
}

/** Loads once it is about to be seen. @type {(props: {name: string, entry?: Entry}) => View} */
export const AppIcon = (props) => html`<${Tile} key=${props.entry && entryPath(props.entry)} ...${props} />`;

/** @type {(props: {name: string, stack?: ?string}) => View} */
export const StackIcon = ({ name, stack = name }) => html`<${AppIcon} name=${name} entry=${useInstalledApp(stack)} />`;
