// An appliance's self-test: its button, its results and its report.

import { isReadOnly } from '../../lib/access.js';
import { get, post, saveFile, url } from '../../lib/api.js';
import { capitalize } from '../../lib/format.js';
import { Badge, Button, Card, Code, confirm, Empty, html, Notice, Resource, Table, useResource } from '../../ui.js';

/** @import {SelfTest, SelfTestRow} from '../../lib/api-types.js' */
/** @import {Resource as Loaded} from '../../lib/hooks.js' */
/** @import {Node, View} from '../../lib/types.js' */

const POLL_INTERVAL = 2000;
const TONES = { passed: 'good', failed: 'bad', undecided: 'neutral' };
const PURPOSE = 'It tests containers, the card, the network, a trial boot and the watchdog, and writes a report.';

/** @type {import('../../ui/layout.js').Column<SelfTestRow>[]} */
const COLUMNS = [
  { title: 'Check', cell: (row) => row.check },
  { title: 'Result', cell: (row) => html`<${Badge} tone=${TONES[row.result]} label=${capitalize(row.result)} />` },
  { title: 'Details', cell: (row) => row.detail },
];

/** @param {{node: Node, test: SelfTest, reload: () => Promise<unknown>}} props @returns {View} */
function Results({ node, test, reload }) {
  /** @returns {Promise<boolean>} */
  const start = () => confirm({
    title: `Run the self-test on ${node.name}?`,
    message: 'The node reboots up to three times, which takes a few minutes. Applications that cannot move to '
      + 'another node stop meanwhile. No data is changed.',
    action: 'Run self-test',
    run: () => post(url`/bramble/node/self-test?node=${node.id}`).then(reload),
  });
  const hasReport = test.report !== '' && !test.is_running;
  const actions = html`
    ${hasReport && html`
      <${Button} icon="download" onClick=${() => saveFile(test.report, 'report.txt')}>Download report<//>`}
    <${Button} changes kind="primary" icon="play" disabled=${test.is_running} onClick=${start}>Run self-test<//>`;
  return html`
    ${test.is_running && html`<${Notice} title=${test.current ? `Checking: ${test.current}` : 'The self-test is running'}>
      The node is unreachable while it reboots. The test continues if you close this page.
    <//>`}
    <${Card} title="Self-test" description=${PURPOSE} actions=${actions} flush>
      <${Table} label="Checks" rows=${test.rows} rowKey=${(row) => row.check} columns=${COLUMNS}
        empty=${html`<${Empty} title="No results yet" />`} />
    <//>
    ${hasReport && html`<${Card} title="Report" description="The same text is in report.txt on the node's card.">
      <details><summary>Show the report</summary><${Code} text=${test.report} /></details>
    <//>`}`;
}

/** @param {{node: Node}} props @returns {View} */
function LatestTest({ node }) {
  const path = url`/bramble/node/self-test?node=${node.id}`;
  /** @type {Loaded<SelfTest>} */
  const latest = useResource((signal) => get(path, { signal }), [path], { interval: POLL_INTERVAL });
  // Requests fail while the node reboots, which is no error here.
  const shown = latest.data?.is_running ? { ...latest, error: undefined } : latest;
  return html`<${Resource} of=${shown}>
    ${(test) => html`<${Results} node=${node} test=${test} reload=${latest.reload} />`}
  <//>`;
}

/** @param {{node: Node}} props @returns {View} */
export function NodeSelfTest({ node }) {
  if (!isReadOnly()) return html`<${LatestTest} node=${node} />`;
  return html`<${Card}><${Empty} icon="eye-off" title="The self-test is hidden">
    Sign in with the admin password to see it.
  <//><//>`;
}
