// Rates, latency and errors since the page opened, from the nodes' cumulative counters.
import { h } from '../../lib/dom.js';
import { duration } from '../../lib/format.js';
import { plot } from '../../lib/plot.js';
import { card } from '../../lib/ui.js';

const SAMPLES_MAX = 600;
/** Upper bound of the first latency bucket. Each further bucket doubles it. */
const FIRST_BUCKET_MS = 0.25;

/** Interpolates within the bucket that holds the quantile. @param {number[]} buckets @param {number} fraction */
function quantile(buckets, fraction) {
  let rank = buckets.reduce((sum, n) => sum + n, 0) * fraction;
  for (const [index, n] of buckets.entries()) {
    if (n && rank <= n) return FIRST_BUCKET_MS * (index ? 2 ** (index - 1) * (1 + rank / n) : rank / n);
    rank -= n;
  }
  return null;
}

export function traffic() {
  /** Each node's last status, and its rates until then. @type {Map<number, {status: any, rates: number[]}>} */
  const last = new Map();
  /** @type {{at: number, values: (number | null)[]}[]} */
  const samples = [];
  const counters = (/** @type {any} */ { requests }) => [requests.total, requests.failed, ...requests.latency_buckets];
  /** @param {string} label @param {number} index */
  const series = (label, index) => ({
    label,
    points: samples.flatMap(({ at, values }) => (values[index] === null ? [] : [[at, values[index]]])),
  });
  return {
    /** @param {any[]} nodes */
    add(nodes) {
      /** @type {number[]} */
      const sums = [];
      for (const { node, status, silent } of nodes) {
        if (!status || silent) continue;
        const before = last.get(node);
        const seconds = before ? (status.uptime_ms - before.status.uptime_ms) / 1000 : -1;
        // Two polls can return the same status. A counter that fell belongs to a node that restarted.
        let rates = before && seconds === 0 ? before.rates : [];
        if (before && seconds > 0) rates = counters(status).map((n, i) => (n - counters(before.status)[i]) / seconds);
        if (rates.some((rate) => rate < 0)) rates = [];
        last.set(node, { status, rates });
        for (const [index, rate] of rates.entries()) sums[index] = (sums[index] ?? 0) + rate;
      }
      if (!sums.length) return;
      const [total, failed, ...buckets] = sums;
      samples.push({ at: Date.now(), values: [total, failed, quantile(buckets, 0.5), quantile(buckets, 0.99)] });
      if (samples.length > SAMPLES_MAX) samples.shift();
    },
    view: () =>
      h(
        'div.cols',
        card('Requests', plot([series('per second', 0)], { label: 'Requests per second' })),
        card('Latency', plot([series('median', 2), series('p99', 3)], { label: 'Latency', format: duration })),
        card('Errors', plot([series('per second', 1)], { label: 'Failed requests per second' })),
      ),
  };
}
