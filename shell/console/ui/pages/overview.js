// The first screen: is the data safe, what can still fail, and what needs an operator?
import { request } from '../lib/api.js';
import { getCluster } from '../lib/cluster.js';
import { h, render, slot } from '../lib/dom.js';
import { drawing } from '../lib/drawing.js';
import { button, card, header, live, pager, reveal } from '../lib/ui.js';
import { answers, changes, warnings } from './overview/answers.js';
import { keyspaceTable, linkOf, nodeTable, zones } from './overview/nodes.js';
import { prediction } from './overview/prediction.js';
import { timeline } from './overview/timeline.js';
import { traffic } from './overview/traffic.js';

/** A prediction starts from the present nodes, links and contracts, so it is renewed. */
const PREDICTION_MS = 2000;

/** @param {import('../lib/router.js').Page} page */
export default function show(page) {
  /** The last response of `GET /v1/cluster`. @type {any} */
  let cluster;
  const body = h('div.page');
  const predicted = slot('div.stack.prediction', { 'aria-live': 'polite' });
  const load = traffic();
  /** It starts with the first view, so a user without `monitor` is denied only once. @type {Node | undefined} */
  let history;
  const redraw = () => cluster && render(body, view());
  const keyspacePager = pager(redraw);

  const selected = (/** @type {string} */ name) => page.params.get(name)?.match(/\d+(-\d+)?/g) ?? [];
  const hasSelection = () => selected('lose').length + selected('cut').length > 0;
  const predict = live(page.signal, predicted, PREDICTION_MS, async () => {
    if (!hasSelection()) return null;
    const lose = selected('lose').map(Number);
    const cut = selected('cut').map((link) => link.split('-').map(Number));
    const { data } = await request('POST', '/v1/plan', { json: { lose, cut } });
    return prediction(data, lose, cut);
  });
  const choose = async (/** @type {import('../lib/router.js').Params} */ params) => {
    page.set(params);
    redraw();
    await predict();
    if (hasSelection()) reveal(predicted);
  };
  /** @param {string} name @param {string} item */
  const toggle = (name, item) => {
    /** @type {Set<string>} */
    const items = new Set(selected(name));
    if (!items.delete(item)) items.add(item);
    return choose({ [name]: [...items].join() });
  };
  /** @param {string} name @param {string} item */
  const isSelected = (name, item) => selected(name).some((other) => other === item);

  function view() {
    const picture = drawing({
      groups: zones(cluster, (node) => isSelected('lose', `${node}`)),
      width: body.clientWidth - (innerWidth > 1100 ? 444 : 30),
      height: 330,
      link: (a, b) => linkOf(cluster, a, b, isSelected('cut', `${a}-${b}`)),
      onnode: (node) => toggle('lose', `${node}`),
      onlink: (a, b) => toggle('cut', `${a}-${b}`),
    });
    const clear = button('Clear', () => choose({ lose: null, cut: null }), { kind: 'quiet' });
    history ??= timeline(page);
    return [
      answers(cluster),
      h(
        'div.stage',
        card(
          `Nodes and links, as node ${cluster.observer} sees them`,
          h('div.canvas', picture),
          h('span.muted.small', 'Select nodes or links to predict their loss'),
        ),
        hasSelection()
          ? card('Prediction', predicted, clear)
          : h('div.stack.fill', changes(cluster), card('Warnings', warnings(cluster))),
      ),
      history,
      load.view(),
      card('Nodes', nodeTable(cluster)),
      card('Keyspaces', keyspaceTable(cluster, keyspacePager)),
    ];
  }

  page.root.append(h('div.sr', header('Overview')), body);
  addEventListener('resize', redraw, { signal: page.signal });
  live(page.signal, body, 1000, async () => {
    cluster = await getCluster();
    body.classList.toggle('outage', cluster.health.state === 'outage' || Boolean(cluster.split));
    load.add(cluster.nodes);
    return view();
  });
}
