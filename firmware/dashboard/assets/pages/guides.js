// The manual, which every node serves itself, so that it opens without the internet.

import { href } from '../lib/router.js';
import { renderMarkdown } from '../ui/markdown.js';
import { Card, html, loadStyles, PageHeader, Resource, useLayoutEffect, useResource } from '../ui.js';
import { lexer } from '../vendor/marked.mjs';

await loadStyles('/pages/guides.css');

/** @import {PageProps} from '../lib/router.js' */
/** @import {View} from '../lib/types.js' */
/** @import {Renderers} from '../ui/markdown.js' */
/** @import {Token} from '../vendor/marked.mjs' */

const ROOT = '/manual/';

/** Each link is relative to `docs/`. @type {{title: string, links: Record<string, string>}[]} */
const SUBJECTS = [
  {
    title: 'Applications',
    links: {
      'Install an application': 'apps.md',
      'Share media between applications': 'shared-folders.md',
      'Reach them from outside': 'away-from-home.md',
      'Give them names and HTTPS': 'ingress.md',
      'Uninstall an application': 'apps.md#uninstall',
    },
  },
  {
    title: 'Data',
    links: {
      'Protect your data': 'backups.md',
      'Restore a backup': 'backups.md#restore',
      'Undo a restore or a deletion': 'trash.md#get-data-back',
      'Add a disk or a share': 'volumes.md',
      'Recover from a disaster': 'disaster-recovery.md',
    },
  },
  {
    title: 'Cluster',
    links: {
      'Set up your first cluster': 'walkthrough.md',
      'Replace a board': 'nodes.md#replace-or-remove-a-working-node',
      'Update the operating system': 'os-updates.md',
      'Get notified of problems': 'monitoring.md#notifications',
      'Find out what is wrong': 'troubleshooting.md',
    },
  },
];

/** @type {(props: PageProps) => View} */
export default function Guides({ path, query }) {
  if (path.length > 0) return html`<${Guide} file=${`${path.join('/')}.md`} section=${query.get('section')} />`;
  return html`<${PageHeader} title="Guides" subtitle="They are stored on every node, and open without the internet." />
    <div class="grid">
      ${SUBJECTS.map(({ title, links }) => html`<${Card} title=${title}>
        <ul class="guide-list">
          ${Object.entries(links).map(([label, link]) => html`<li><a href=${routeOf(link, 'docs/')}>${label}</a></li>`)}
        </ul>
      <//>`)}
    </div>`;
}

/** @type {(props: {file: string, section: string | null}) => View} */
function Guide({ file, section }) {
  const guide = useResource((signal) => load(file, signal), [file]);
  const [title, ...body] = guide.data ?? [];
  useLayoutEffect(() => {
    const heading = section && document.getElementById(`section-${section}`);
    if (heading) heading.scrollIntoView();
    else scrollTo(0, 0);
  }, [guide.data, section]);
  const renderers = renderersFor(file);
  return html`<${PageHeader} title=${title?.text ?? 'Guide'} parents=${[{ label: 'Guides', href: href('guides') }]} />
    <${Resource} of=${guide}>
      ${() => html`<article class="guide" data-file=${file}>${body.map((token) => renderMarkdown(token, renderers))}</article>`}
    <//>`;
}

/** @type {(file: string, signal: AbortSignal) => Promise<Token[]>} */
async function load(file, signal) {
  const response = await fetch(ROOT + file, { signal });
  if (!response.ok) throw new Error('This node has no such guide.');
  return lexer(await response.text(), { gfm: true, breaks: false });
}

/** @type {(file: string) => Renderers} */
function renderersFor(file) {
  return {
    heading: (token, content) => html`<${`h${token.depth}`} id=${`section-${anchor(token.text ?? '')}`}>${content}<//>`,
    html: (token) => (token.raw.startsWith('<!--') ? null : token.raw),
    image: (token) => html`<img src=${resolve(token.href ?? '', file).pathname} alt=${token.text} />`,
    link: (token, content) => {
      const address = token.href ?? '';
      if (/^https?:/.test(address)) return html`<a href=${address} target="_blank" rel="noreferrer">${content}</a>`;
      const route = routeOf(address, file);
      return route ? html`<a href=${route}>${content}</a>` : content;
    },
  };
}

/** @type {(address: string, file: string) => URL} */
const resolve = (address, file) => new URL(address, location.origin + ROOT + file);

/** Nothing for a link to source code or a design note, which nodes lack. @type {(address: string, file: string) => string | undefined} */
function routeOf(address, file) {
  const { pathname, hash } = resolve(address, file);
  const page = pathname.slice(ROOT.length).match(/^(docs|hardware)\/([\w-]+)\.md$/);
  if (!page) return undefined;
  return href('guides', page[1], page[2]) + hash.replace('#', '?section=');
}

/** The name by which links refer to a heading. @type {(heading: string) => string} */
const anchor = (heading) => heading.toLowerCase().replaceAll(' ', '-').replace(/[^\p{L}\p{N}_-]/gu, '');
