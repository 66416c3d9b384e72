// Routes between the list of nodes, one node, and the replacement of a dead one.

import { node as findNode } from '../lib/live.js';
import { href } from '../lib/router.js';
import { Button, Card, Empty, html, PageHeader, Resource, useModule, useRef } from '../ui.js';
import { NodeList } from './nodes/list.js';
import { NodePage } from './nodes/node.js';

/** @import {Node, View} from '../lib/types.js' */

// A node also leaves without a retirement, and then its data has not moved.
const FORMER_NODE_ADVICE = 'You can switch the board off. Keep its card and disks until you have checked that your applications have their data.';

/** @param {{node: Node}} props @returns {View} */
function LazyReplacement({ node }) {
  const module = useModule(() => import('./nodes/replace.js'));
  return html`<${Resource} of=${module}>${({ Replacement }) => html`<${Replacement} node=${node} />`}<//>`;
}

/** @param {import('../lib/router.js').PageProps} props @returns {View} */
export default function Nodes({ path: [id, tab], query }) {
  const shownNames = useRef(/** @type {Map<string, string>} */ (new Map()));
  if (!id) return html`<${NodeList} tab=${query.get('tab') === 'os' ? 'os' : 'nodes'} />`;
  const node = findNode(id);
  if (node) shownNames.current.set(id, node.name);
  if (node) return html`<${tab === 'replace' ? LazyReplacement : NodePage} key=${node.id} node=${node} tab=${tab} />`;
  const formerName = shownNames.current.get(id);
  const title = formerName ? `${formerName} has left the cluster` : 'Node not found';
  return html`
    <${PageHeader} title="Node" parents=${[{ label: 'Nodes', href: href('nodes') }]} />
    <${Card}><${Empty} title=${title} actions=${html`<${Button} href=${href('nodes')}>Show nodes<//>`}>
      ${formerName ? FORMER_NODE_ADVICE : 'It may have been removed.'}
    <//><//>`;
}
