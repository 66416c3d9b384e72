// The overview of a cluster without applications.

import { post } from '../../lib/api.js';
import { href } from '../../lib/router.js';
import { Button, Card, Empty, html } from '../../ui.js';

/** @import {View} from '../../lib/types.js' */

export const NEW_STACK = '#/stacks?new=1';

const EXAMPLE = `services:
  web:
    image: nginx
    ports:
      - "8080:80"
`;

/** Never replaces an existing stack. @type {() => Promise<unknown>} */
const deployExample = () => post('/bramble/stacks/hello', { Compose: EXAMPLE }, { query: { base: 'new' } });

/** @type {() => View} */
export function FirstSteps() {
  const actions = html`
    <${Button} changes kind="primary" icon="store" href=${href('apps')}>Install an app<//>
    <${Button} changes icon="plus" href=${NEW_STACK}>New stack<//>`;
  return html`<div class="column">
    <${Card}><${Empty} icon="layers" title="Deploy your first application" actions=${actions}>
      Choose one from the catalogue, or paste the Compose file from an application’s documentation.
    <//><//>
    <div class="split">
      <${Card} title="Try an example">
        <p class="muted">Start the nginx web server on port 8080 of every node, as a stack named hello.</p>
        <${Button} changes icon="play" onClick=${deployExample}>Run the example<//>
      <//>
      <${Card} title="Use your terminal">
        <p class="muted">With client credentials, the docker command on your computer manages this cluster.</p>
        <${Button} icon="key-round" href=${href('settings', 'access')}>Get credentials<//>
      <//>
    </div>
  </div>`;
}
