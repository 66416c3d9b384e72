// A reading since the dashboard was opened. uPlot is fetched when the first one is shown.

import { Component, html } from '/view.js';

const load = (tag, properties) => new Promise((onload) => {
  document.head.prepend(Object.assign(document.createElement(tag), properties, { onload }));
});
const colour = (name) => () => getComputedStyle(document.body).getPropertyValue(name);
const time = (at) => new Date(at).toTimeString().slice(0, 8);
let loading;

export class Chart extends Component {
  async componentDidMount() {
    await (loading ??= Promise.all([load('script', { src: '/vendor/uPlot.iife.min.js' }), load('link', { rel: 'stylesheet', href: '/vendor/uPlot.min.css' })]));
    if (!this.frame) return;
    const { top, say } = this.props;
    const axis = (say) => ({ stroke: colour('--quiet'), grid: { stroke: colour('--line'), width: 1 }, ticks: { show: false }, values: (_, all) => all.map(say) });
    this.plot = new uPlot({
      ms: 1,
      legend: { show: false },
      cursor: { y: false, drag: { x: false } },
      scales: { x: { range: (_, first, last) => [first, Math.max(last, first + 120000)] }, y: { range: [0, top] } },
      axes: [{ ...axis(time), space: 80, size: 24 }, { ...axis(say), splits: [0, top / 2, top] }],
      series: [{}, { stroke: colour('--accent'), width: 2, points: { size: 4, fill: colour('--accent') } }],
      hooks: { setLegend: [({ cursor }) => cursor.idx !== this.state.pointed && this.setState({ pointed: cursor.idx })] },
    }, [], this.frame);
    this.componentDidUpdate();
  }

  componentDidUpdate() {
    const { past, field } = this.props;
    this.plot?.setSize({ width: this.frame.clientWidth, height: 120 });
    this.plot?.setData(['at', field].map((key) => past.map((it) => it[key])));
  }

  componentWillUnmount() { this.plot?.destroy(); }

  render({ name, past, field, say }, { pointed }) {
    return html`<div>
      <dt>${name} ${past[pointed] && time(past[pointed].at)}</dt>
      <dd>${say((past[pointed] ?? past.at(-1))[field])}<div aria-hidden="true" ref=${(element) => { this.frame = element; }}></div></dd>
    </div>`;
  }
}
