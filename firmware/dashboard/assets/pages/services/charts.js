// Charts of a usage history. uPlot is loaded when the first one is shown.

import { get } from '../../lib/api.js';
import { bytes } from '../../lib/format.js';
import {
  Card, html, loadStyles, Notice, Resource, useEffect, useModule, useRef, useResource, useState,
} from '../../ui.js';

await loadStyles('/pages/services.css');

/** @import {View} from '../../lib/types.js' */
/**
 * @typedef {object} Measure
 * @property {string} key The name of its series.
 * @property {string} title
 * @property {(value: number) => string} format
 * @property {(peak: number) => number} top The upper end of the axis.
 * @property {string} [detail]
 */
/** @typedef {{measure: Measure, times: number[], values: (number | null)[]}} Series */

const POLL_INTERVAL = 10_000;
const HEIGHT = 140;
// A history shorter than the hour is stretched, down to this many samples.
const MIN_SAMPLES = 30;

/** @param {number} peak @returns {number} The next round number. */
function roundUp(peak) {
  const magnitude = 10 ** Math.floor(Math.log10(peak));
  return magnitude * ([1, 2, 4, 6, 8].find((step) => step * magnitude >= peak) ?? 10);
}

/** @type {Measure} */
export const CPU = {
  key: 'cpu_percent',
  title: 'CPU',
  format: (value) => `${Number(value.toFixed(value < 10 ? 1 : 0))}%`,
  top: (peak) => roundUp(Math.max(peak * 1.1, 2)),
};
/** @type {Measure} */
export const MEMORY = {
  key: 'memory_used_bytes',
  title: 'Memory',
  format: bytes,
  top: (peak) => 2 ** Math.ceil(Math.log2(Math.max(peak * 1.1, 1e6))),
};

/** @returns {Promise<boolean>} */
async function loadPlot() {
  const script = 'uPlot' in window || new Promise((onload, reject) => {
    const element = Object.assign(document.createElement('script'), { src: '/vendor/uPlot.iife.min.js', onload });
    element.onerror = () => reject(new Error('failed to load the charts'));
    document.head.append(element);
  });
  await Promise.all([script, loadStyles('/vendor/uPlot.min.css')]);
  return true;
}

/** @param {string} token @returns {() => string} */
const colour = (token) => () => getComputedStyle(document.body).getPropertyValue(token);

/** @param {number} time @returns {string} */
const clock = (time) => new Date(time).toTimeString().slice(0, 8);

/** @param {Measure} measure @param {(index: number | null) => void} onPoint @returns {object} */
function plotOptions(measure, onPoint) {
  const font = `11px ${getComputedStyle(document.body).fontFamily}`;
  const axis = { stroke: colour('--muted'), ticks: { show: false }, font };
  return {
    ms: 1,
    width: 300,
    height: HEIGHT,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    scales: { y: { range: (_plot, _low, peak) => [0, measure.top(peak ?? 0)] } },
    axes: [{
      ...axis,
      size: 24,
      space: 48,
      grid: { show: false },
      incrs: [1, 2, 5, 10, 15, 30].map((minutes) => minutes * 60_000),
      values: (_plot, times) => times.map((time) => clock(time).slice(0, 5)),
    }, {
      ...axis,
      size: 58,
      grid: { stroke: colour('--border'), width: 1 },
      splits: (_plot, _axis, _low, top) => [0, top / 2, top],
      values: (_plot, values) => values.map((value) => measure.format(value)),
    }],
    series: [{}, {
      stroke: colour('--accent'),
      fill: colour('--accent-soft'),
      width: 1.5,
      points: { show: false, size: 4, fill: colour('--accent'), filter: (plot) => isolated(plot.data[1]) },
    }],
    hooks: { setLegend: [(plot) => onPoint(plot.cursor.idx)] },
  };
}

/** @param {(number | null)[]} values @returns {number[]} The indexes of values that no line connects. */
function isolated(values) {
  return [...values.keys()].filter((at) => values[at] !== null && (values[at - 1] ?? values[at + 1] ?? null) === null);
}

/** @param {Series} props @returns {View} */
function Chart({ measure, times, values }) {
  const frame = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {{setData: (data: unknown[]) => void} | null} */ (null));
  const [pointed, setPointed] = useState(/** @type {number | null} */ (null));
  useEffect(() => {
    if (!frame.current) return;
    const Plot = Reflect.get(window, 'uPlot');
    const chart = new Plot(plotOptions(measure, setPointed), [times, values], frame.current);
    plot.current = chart;
    const sizes = new ResizeObserver(([entry]) => chart.setSize({ width: entry.contentRect.width, height: HEIGHT }));
    sizes.observe(frame.current);
    const scheme = matchMedia('(prefers-color-scheme: dark)');
    scheme.onchange = () => chart.redraw();
    return () => {
      scheme.onchange = null;
      sizes.disconnect();
      chart.destroy();
    };
  }, [measure.detail]);
  useEffect(() => plot.current?.setData([times, values]), [times]);
  const value = values.at(pointed ?? -1) ?? null;
  const measured = values.filter((it) => it !== null);
  const peak = measured.length > 0 ? `Peak ${measure.format(Math.max(...measured))}` : '';
  return html`<${Card}>
    <figure class="chart" aria-label=${measure.title}>
      <figcaption>
        <div class="row between small muted">
          <span>${measure.title}</span><span>${typeof pointed === 'number' ? clock(times[pointed]) : peak}</span>
        </div>
        <span class="chart-value">${value === null ? 'No data' : measure.format(value)}</span>
        <span class="small muted"> ${value !== null && measure.detail}</span>
      </figcaption>
      <div class="chart-plot" aria-hidden="true" ref=${frame}></div>
    </figure>
  <//>`;
}

/** @param {string} path @param {AbortSignal} signal @returns {Promise<{isUnsupported?: boolean}>} */
async function loadUsage(path, signal) {
  const report = await get(path, { signal }).catch((error) => {
    if (error.status !== 404) throw error;
  });
  if (!report) return { isUnsupported: true };
  const samples = report.series[CPU.key];
  const first = samples.findIndex((value) => value !== null);
  const length = Math.max(MIN_SAMPLES, first < 0 ? 0 : samples.length - first);
  const [end, interval] = [Date.now(), report.interval_seconds * 1000];
  return { ...report, times: Array.from({ length }, (_, index) => end - (length - 1 - index) * interval) };
}

/** @param {{path: string, measures: Measure[]}} props @returns {View} */
export function UsageCharts({ path, measures }) {
  const library = useModule(loadPlot);
  const usage = useResource((signal) => loadUsage(path, signal), [path], { interval: POLL_INTERVAL });
  if (usage.data?.isUnsupported) return html`<${Notice}>Update all nodes to see the usage history.<//>`;
  return html`<${Resource} of=${library.data ? usage : library}>${({ series, times, missing }) => html`
    <div class="charts">${measures.map((measure) => html`
      <${Chart} key=${measure.key} measure=${measure} times=${times}
        values=${series[measure.key].slice(-times.length)} />`)}
    </div>
    ${missing.length > 0 && html`<p class="small muted">The charts have no data from ${missing.join(', ')}.</p>`}`}
  <//>`;
}
