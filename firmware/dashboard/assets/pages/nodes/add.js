// Explains how to add a node.

import { get } from '../../lib/api.js';
import { Button, Code, html, useState } from '../../ui.js';

/** @returns {Promise<string>} */
async function joinCommand() {
  const [swarm, all] = await Promise.all([get('/swarm'), get('/nodes')]);
  const leader = all.find((it) => it.ManagerStatus?.Leader);
  if (!leader) throw new Error('the cluster has no leader');
  return `docker swarm join --token ${swarm.JoinTokens.Worker} ${leader.ManagerStatus.Addr}`;
}

/** @returns {import('../../lib/types.js').View} */
export function AddNodeHelp() {
  const [command, setCommand] = useState('');
  return html`<div class="column">
    <p><strong>Raspberry Pi: </strong>write the Bramble image to an SD card and boot it on this network.
      ${' '}With the cluster key it joins automatically. Without one, it appears on this page for approval.</p>
    <p><strong>Linux host: </strong>install Bramble and run the join command against its socket.
      ${' '}The command grants full access to the cluster, so keep it private.</p>
    ${command ? html`<${Code} text=${command} />` : html`<div class="row">
      <${Button} onClick=${async () => setCommand(await joinCommand())}>Show join command<//>
    </div>`}
  </div>`;
}
