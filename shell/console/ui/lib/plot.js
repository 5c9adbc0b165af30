// Small line plots. The lines stretch with the page, and the labels are HTML.
import { h, s } from './dom.js';
import { compact, time } from './format.js';

/** @param {readonly (readonly number[])[]} points Coordinates from 0 to 1. */
const trace = (points) => points.map(([x, y]) => `${(x * 100).toFixed(2)},${(100 - y * 100).toFixed(1)}`).join(' ');

/**
 * @param {readonly {label: string, points: readonly (readonly number[])[]}[]} series One or two lines of
 *   times and values.
 * @param {{format?: (y: number) => string, label?: string}} [options]
 */
export function plot(series, { format = compact, label = 'Plot' } = {}) {
  const all = series.flatMap(({ points }) => points);
  const end = Math.max(0, ...all.map(([x]) => x));
  const start = Math.min(end - 30e3, ...all.map(([x]) => x));
  const highest = Math.max(0, ...all.map(([, y]) => y)) || 1;
  const unit = 10 ** Math.floor(Math.log10(highest));
  const top = Math.ceil(highest / unit) * unit;
  const lines = series.map(({ points }, index) => {
    const scaled = points.map(([x, y]) => [(x - start) / (end - start), y / top]);
    const floor = [scaled.at(-1), scaled[0]].map((point) => [point?.[0] ?? 0, 0]);
    return s(
      `g.series.s${index}`,
      !index && s('polygon', { points: trace([...scaled, ...floor]) }),
      s('polyline', { points: trace(scaled) }),
      s('polyline.latest', { points: trace(scaled.slice(-1).flatMap((point) => [point, point])) }),
    );
  });
  const legend = series.map(({ label: name, points }, index) => {
    const last = points.at(-1);
    return h(`span.series.s${index}`, h('i'), h('span.muted', name), h('strong', last ? format(last[1]) : '–'));
  });
  const canvas = { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': label };
  return h(
    'div.plot',
    h('div.row.small', legend, h('span.grow.muted.num', format(top))),
    s('svg', canvas, s('path.grid', { d: 'M0 0H100M0 50H100M0 100H100' }), lines),
    h('div.row.small.muted', h('span.grow', end ? time(start) : 'Waiting for data'), end > 0 && time(end)),
  );
}
