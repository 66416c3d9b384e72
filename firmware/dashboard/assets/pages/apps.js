// Routes below #/apps.

import { route } from '../lib/router.js';
import { html, loadStyles, useEffect } from '../ui.js';
import { EntryPage } from './apps/entry.js';
import { AppList, forgetList } from './apps/list.js';
import { Sources } from './apps/sources.js';

await loadStyles('/pages/apps.css');

/** @type {(props: import('../lib/router.js').PageProps) => import('../lib/types.js').View} */
export default function Apps({ path: [Source, ID], query }) {
  useEffect(() => () => {
    if (route.value.page !== 'apps') forgetList();
  }, []);
  if (ID) return html`<${EntryPage} key=${ID} ...${{ Source, ID }} />`;
  return query.has('sources') ? html`<${Sources} onChange=${forgetList} />` : html`<${AppList} />`;
}
