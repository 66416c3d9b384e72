// The offer to move an installed application's own media directories to the shared folders.

import { post, url } from '../../lib/api.js';
import { useInstalledApp } from '../../lib/apps.js';
import { errorText } from '../../lib/format.js';
import { listOf } from '../../lib/shared-folders.js';
import { Button, FormDialog, html, Notice, useState } from '../../ui.js';
import { addSharedFolder, PlaceField } from './dialogs.js';

/** @import {PrivateFiles, SharedFolderList} from '../../lib/api-types.js' */
/** @import {View} from '../../lib/types.js' */
/** @typedef {{offer: PrivateFiles, list: SharedFolderList}} Props */

/** @type {(props: Props & {title: string, onDone: () => unknown, onClose: () => void}) => View} */
function MoveDialog({ offer, list, title, onDone, onClose }) {
  const [place, setPlace] = useState(list.Places[0]?.Name ?? '');
  const [missing, setMissing] = useState(() =>
    offer.SharedFolders.filter((name) => !list.SharedFolders.some(({ Name, Path }) => Name === name && Path)));
  /** @type {() => Promise<void>} */
  const submit = async () => {
    for (const name of missing) {
      await addSharedFolder(name, place);
      setMissing((names) => names.filter((other) => other !== name));
    }
    await post(url`/bramble/stacks/${offer.Stack}/share-files`);
    await onDone();
  };
  return html`<${FormDialog} title="Move the files of ${title}?" submit="Move" onSubmit=${submit} onClose=${onClose}>
    <p>${title} stops while its files are copied to ${listOf(offer.SharedFolders)}, and then finds them at the same
      paths. A file of the same name there goes to the trash. The originals stay on the Storage page until you remove
      them.</p>
    ${missing.length > 0 && html`<${PlaceField} list=${list} value=${place} onChange=${setPlace} />`}
  <//>`;
}

/** @type {(props: Props & {open: (component: typeof MoveDialog, props: object) => void}) => View} */
export function MoveOffer({ offer, list, open }) {
  const title = useInstalledApp(offer.Stack)?.Title ?? offer.Stack;
  if (offer.IsMoving) {
    return html`<${Notice} tone="busy" title="Moving the files of ${title}">It continues if you close this page.<//>`;
  }
  const action = html`<${Button} changes small onClick=${() => open(MoveDialog, { offer, list, title })}>
    Move to ${listOf(offer.SharedFolders)}
  <//>`;
  return html`<${Notice} tone=${offer.Error ? 'warning' : 'neutral'} actions=${action}
    title="${title} keeps its files to itself">
    ${offer.Error
      ? `The last move failed. ${errorText(offer.Error)}`
      : `Other applications and your computers cannot see what it has in ${listOf(offer.Targets)}.`}
  <//>`;
}
