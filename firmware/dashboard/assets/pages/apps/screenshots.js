// The screenshots of a store entry.

import { entryPath, loadImage } from '../../lib/apps.js';
import { Dialog, html, useResource, useState } from '../../ui.js';

/** @import {AppDetails} from '../../lib/api-types.js' */
/** @import {View} from '../../lib/types.js' */

/** @type {(props: {app: AppDetails, index: number}) => View} */
function Screenshot({ app, index }) {
  const image = useResource((signal) => loadImage(`${entryPath(app)}/screenshots/${index}`, signal));
  const [isOpen, setOpen] = useState(false);
  const label = `Screenshot ${index + 1} of ${app.Title}`;
  // A screenshot is decoration, so one that fails is left out.
  return image.data && html`
    <button type="button" aria-haspopup="dialog" onClick=${() => setOpen(true)}>
      <img src=${image.data} alt=${label} />
    </button>
    ${isOpen && html`<${Dialog} wide title=${label} onClose=${() => setOpen(false)}>
      <img class="app-screenshot" src=${image.data} alt="" />
    <//>`}`;
}

/** @type {(props: {app: AppDetails}) => View} */
export const Screenshots = ({ app }) => html`<div class="app-screenshots">
  ${Array.from({ length: app.Screenshots ?? 0 }, (_, index) => html`<${Screenshot} ...${{ app, index }} />`)}
</div>`;
