// Routes below #/stacks.

import { html, loadStyles } from '../ui.js';
import { StackPage } from './stacks/detail.js';
import { EditStack, NewStack } from './stacks/editor.js';
import { StackList } from './stacks/list.js';
import { AllUpdates } from './stacks/updates/all.js';

await loadStyles('/pages/stacks.css');

/**
 * @param {import('../lib/router.js').PageProps} props
 * @returns {import('../lib/types.js').View}
 */
export default function Stacks({ path: [name, tab = 'overview'], query }) {
  if (!name && query.has('updates')) return html`<${AllUpdates} />`;
  if (!name) return query.has('new') ? html`<${NewStack} />` : html`<${StackList} />`;
  if (tab !== 'edit') return html`<${StackPage} name=${name} tab=${tab} rollsBack=${query.has('rollback')} />`;
  const revision = Number(query.get('revision'));
  return html`<${EditStack} key=${revision} name=${name} revision=${revision} />`;
}
