// The ports and networks of a service, and a trace of the path to it.

import { get } from '../../lib/api.js';
import { sentence, shortId } from '../../lib/format.js';
import { nodes } from '../../lib/live.js';
import {
  Badge, Button, Card, Dialog, Facts, html, Notice, Resource, SelectField, Table, useResource, useState,
} from '../../ui.js';

/** @import {Finding, TraceStep} from '../../lib/api-types.js' */
/** @import {Service, Status, View} from '../../lib/types.js' */

/** @type {Record<Finding, Status>} */
const FINDINGS = {
  fine: { tone: 'good', label: 'Passed' },
  noted: { tone: 'neutral', label: 'Note' },
  broken: { tone: 'bad', label: 'Failed' },
};
/** @type {import('../../ui/layout.js').Column<TraceStep>[]} */
const COLUMNS = [
  { title: 'Check', cell: (step) => step.text },
  { title: 'Result', cell: (step) => html`<${Badge} ...${FINDINGS[step.finding]} />` },
];

/** @param {{service: Service, onClose: () => void}} props @returns {View} */
function TraceDialog({ service, onClose }) {
  const origins = nodes().filter((it) => it.state === 'ready' && it.role !== 'witness');
  const [origin, setOrigin] = useState(origins[0]?.id);
  const query = { to: service.name, node: origin };
  const trace = useResource((signal) => get('/bramble/network/trace', { query, signal }), [origin]);
  return html`<${Dialog} wide title=${`Trace to ${service.name}`} onClose=${onClose}>
    <${SelectField} inline label="From" value=${origin} onChange=${setOrigin}
      options=${origins.map((it) => ({ value: it.id, label: it.name }))} />
    <${Resource} of=${trace}>${({ steps, is_working, verdict }) => html`
      <${Notice} tone=${is_working ? 'good' : 'bad'}>${sentence(verdict)}<//>
      <${Table} label="Checks" rows=${steps} rowKey=${(step) => step.text} columns=${COLUMNS} />`}
    <//>
  <//>`;
}

/** @param {{service: Service, details: Record<string, any>}} props `details` is Docker's service. @returns {View} */
export function Network({ service, details: { Spec, Endpoint } }) {
  const [isTracing, setTracing] = useState(false);
  const networks = useResource((signal) => get('/networks', { signal }), []);
  const ports = (Endpoint?.Ports ?? []).map((port) => html`<div>
    <span class="mono">${port.PublishedPort ?? 'any'} → ${port.TargetPort}/${port.Protocol}</span>
    <span class="muted"> ${port.PublishMode === 'host' ? "on the task's node" : 'load-balanced'}</span>
  </div>`);
  const attachments = (Spec.TaskTemplate.Networks ?? []).map(({ Target, Aliases }) => {
    const address = Endpoint?.VirtualIPs?.find((it) => it.NetworkID === Target)?.Addr?.split('/')[0];
    return html`<div>
      ${networks.data?.find((it) => it.Id === Target)?.Name ?? shortId(Target)}
      <span class="muted">${Aliases?.length > 0 && ` as ${Aliases.join(', ')}`}${address && ` at ${address}`}</span>
    </div>`;
  });
  return html`<${Card} title="Network"
    actions=${html`<${Button} small icon="route" onClick=${() => setTracing(true)}>Trace<//>`}>
    <${Facts} items=${[
      ['Published ports', ports.length > 0 ? ports : 'None'],
      ['Networks', attachments.length > 0 ? attachments : 'Default'],
    ]} />
    ${isTracing && html`<${TraceDialog} service=${service} onClose=${() => setTracing(false)} />`}
  <//>`;
}
