// The computers and browsers that may use the cluster. How to add one is in the page itself, below.

import { Action, Component, html } from '/view.js';
import { ask, get } from '/state.js';

export class Computers extends Component {
  state = { accesses: [] };

  componentDidMount() { this.look(); }

  async look() { this.setState({ accesses: await get('/bramble/accesses') }); }

  async withdraw(access) {
    await ask(`/bramble/accesses/${access.id}`, { method: 'DELETE' });
    await this.look();
  }

  render(_, { accesses }) {
    return html`<h2>Client credentials</h2>
      <table>
        <thead><tr><th>Name</th><th class="wide">Access</th><th>Expires</th><th><span class="unseen">Revoke</span></th></tr></thead>
        <tbody>${accesses.map((access) => html`<tr key=${access.id}>
          <td>${access.name}</td>
          <td class="wide">${access.is_metrics_only ? 'metrics only' : access.is_read_only ? 'read-only' : 'full'}</td>
          <td>${access.has_expired ? 'expired' : new Date(access.expires_at).toLocaleDateString()}</td>
          <td><${Action} label="Revoke" question=${`${access.name} will lose access immediately. Revoke its credential?`} act=${() => this.withdraw(access)} /></td>
        </tr>`)}</tbody>
      </table>`;
  }
}
