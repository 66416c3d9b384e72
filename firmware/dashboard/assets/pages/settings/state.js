// The state of a route or a certificate.

import { sentence } from '../../lib/format.js';
import { Badge, html } from '../../ui.js';

const STATES = {
  ready: { tone: 'good', label: 'Ready' },
  starting: { tone: 'busy', label: 'Starting' },
  stopped: { tone: 'neutral', label: 'Stopped' },
  unavailable: { tone: 'bad', label: 'Unavailable' },
  blocked: { tone: 'bad', label: 'Blocked' },
  valid: { tone: 'good', label: 'Valid' },
  pending: { tone: 'busy', label: 'Pending' },
  failed: { tone: 'bad', label: 'Failed' },
  expired: { tone: 'bad', label: 'Expired' },
  off: { tone: 'neutral', label: 'Off' },
};

/** @type {(props: {state: string, message?: string}) => import('../../lib/types.js').View} */
export const State = ({ state, message }) => html`
  <${Badge} ...${STATES[state] ?? { tone: 'neutral', label: state }} />
  ${message && html`<p class="muted small" style=${{ maxWidth: '60ch' }}>${sentence(message)}</p>`}`;
