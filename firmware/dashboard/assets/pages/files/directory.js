// The entries of a directory, a page at a time.

import {
  Button, Card, Empty, ErrorState, html, Icon, Menu, Resource, SearchField, useEffect, useRef, useResource, useState,
} from '../../ui.js';
import { CreateDialog, describe, menuOf } from './actions.js';
import { BackupPicker, RestoreDialog } from './backups.js';
import { Header } from './header.js';
import { childOf, isWritable, linkTo, list } from './place.js';
import { UploadDialog } from './upload.js';

/** @import {View} from '../../lib/types.js' */
/** @import {BrowserProps} from './actions.js' */
/** @import {Entry, Listing} from './place.js' */

const SEARCH_DELAY = 300;
const ICONS = { directory: 'folder', link: 'external-link' };

/** @type {(props: BrowserProps & {entry: Entry}) => View} */
function Row({ place: parent, listing, entry, open, reload }) {
  const place = childOf(parent, entry.Name);
  const target = { place, entry, reload, onGone: listing.IsSingleFile ? undefined : reload };
  return html`<li>
    <a href=${linkTo(place)}>
      <${Icon} name=${ICONS[entry.Kind] ?? 'file'} />
      <span class="grow">
        <span class="name">${entry.Name}</span><span class="muted small">${describe(entry)}</span>
      </span>
    </a>
    <${Menu} label="Actions for ${entry.Name}" items=${menuOf(target, open)} />
  </li>`;
}

/** @type {(props: BrowserProps) => View} */
function Entries(props) {
  const { place, listing } = props;
  const [typed, setTyped] = useState('');
  const [{ search, cursors }, setView] = useState({ search: '', cursors: /** @type {(?string)[]} */ ([]) });
  useEffect(() => {
    if (typed.trim() === search) return undefined;
    const timer = setTimeout(() => setView({ search: typed.trim(), cursors: [] }), SEARCH_DELAY);
    return () => clearTimeout(timer);
  }, [typed]);
  const after = cursors.at(-1);
  const isFirst = !search && !after;
  const other = useResource(
    async (signal) => (isFirst ? listing : list(place, { query: { search, after }, signal })),
    [search, after, listing],
  );
  /** @type {(next: (?string)[]) => void} */
  const turn = (next) => {
    setView({ search, cursors: next });
    scrollTo(0, 0);
  };
  /** @type {(page: Listing) => View} */
  const show = ({ Entries: entries, Total, Next }) => html`
    ${entries.length > 0
      ? html`<ul class="file-list" aria-label="Files">
          ${entries.map((entry) => html`<${Row} key=${entry.Name} ...${props} entry=${entry} />`)}
        </ul>`
      : html`<${Empty} icon="folder" title=${isFirst ? 'This directory is empty' : 'No matching files'} />`}
    ${(after || Next) && html`<div class="card-body"><div class="row between">
      <${Button} small disabled=${!after} onClick=${() => turn(cursors.slice(0, -1))}>Previous<//>
      <span class="muted small">Page ${cursors.length + 1} · ${Total.toLocaleString()} items</span>
      <${Button} small disabled=${!Next} onClick=${() => turn([...cursors, Next])}>Next<//>
    </div></div>`}`;
  const field = html`<${SearchField} label="Search this directory" value=${typed} onInput=${setTyped} />`;
  return html`<${Card} flush actions=${field}>
    ${isFirst ? show(listing) : html`<${Resource} of=${other}>${show}<//>`}
  <//>`;
}

/** @type {(props: BrowserProps) => View} */
export function Directory(props) {
  const { place, listing, error, open, reload } = props;
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  const target = { place, entry: listing.Entry, reload };
  /** @type {(webkitdirectory: boolean) => void} */
  const pick = (webkitdirectory) => {
    if (input.current) Object.assign(input.current, { webkitdirectory, value: '' }).click();
  };
  /** @type {() => void} */
  const start = () => {
    const files = [...(input.current?.files ?? [])];
    if (files.length > 0) open(UploadDialog, { place, files, reload });
  };
  const additions = !isWritable(place) || listing.IsSingleFile ? [] : [
    { label: 'New file', icon: 'file', onSelect: () => open(CreateDialog, { place, kind: 'file' }) },
    { label: 'New directory', icon: 'folder', onSelect: () => open(CreateDialog, { place, kind: 'directory' }) },
    { label: 'Upload a directory', icon: 'folder-up', onSelect: () => pick(true) },
  ];
  const refresh = isWritable(place) && { label: 'Refresh', icon: 'refresh-cw', onSelect: reload };
  return html`
    <${Header} place=${place}>
      ${place.source
        ? place.volume.IsAvailable
          && html`<${Button} icon="archive-restore" onClick=${() => open(RestoreDialog, target)}>Restore directory<//>`
        : !place.trash && html`<${Button} kind="primary" icon="upload" onClick=${() => pick(false)}>Upload<//>`}
      ${!place.trash && html`<${Button} icon="history" onClick=${() => open(BackupPicker, { place })}>Backups<//>`}
      <${Menu} label="Actions for this directory" items=${[...additions, ...menuOf(target, open), refresh]} />
    <//>
    <input type="file" multiple hidden ref=${input} onChange=${start} />
    ${error && html`<${ErrorState} title="This may be out of date" error=${error} onRetry=${reload} />`}
    <${Entries} ...${props} />`;
}
