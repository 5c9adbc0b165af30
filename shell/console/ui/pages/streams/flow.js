// The flow control of one stream: the queue's limits, its keys, and the overrides of single keys.
import { h, render } from '../../lib/dom.js';
import { button, card, empty, live, pager, stat, table } from '../../lib/ui.js';
import { PAGE_ROWS } from './delayed.js';
import { changeLimits, changePause, keyActions, keyView, readOverrides } from './flow-actions.js';
import { keysCard } from './job-keys.js';
import { KEY_LIMITS, LIMITS, limitText, QUEUE_LIMITS } from './limits.js';
import { queueNotice } from './reasons.js';

/** @typedef {import('./flow-actions.js').Override} Override */
/** @typedef {import('./flow-actions.js').Target} Target */
/** @typedef {import('./jobs.js').Queue} Queue */

/** @param {Target} target */
function limitsCard(target) {
  const { stream, flow } = target.queue;
  const limits = QUEUE_LIMITS.map((name) => stat(LIMITS[name].title, limitText(flow[name]) || 'no limit'));
  return card(
    `Limits of ${stream}`,
    [queueNotice(flow), h('div.stats', limits)],
    button('Change limits', () => changeLimits(target)),
    button(`${flow.paused ? 'Resume' : 'Pause'} the queue`, () =>
      changePause(target, flow.paused ? 'resume' : 'pause'),
    ),
  );
}

/** The list of keys lacks a key without jobs, so its override and its pause appear only here. @param {Target} target */
function overridesCard(target) {
  const pages = pager(() => refresh());
  const body = h('div');
  const refresh = live(target.selection.signal, body, 3000, async () => {
    // A response has up to 1,024 overrides, so it fills several pages.
    const { after, first = 0 } = pages.cursor ?? {};
    const { overrides, next } = await readOverrides(target, after);
    const end = first + PAGE_ROWS;
    return [
      table(
        [
          { title: 'Key', class: 'mono wrap', cell: (own) => keyView(own.key_base64) },
          { title: 'Paused', cell: (own) => (own.paused ? 'yes' : 'no') },
          ...KEY_LIMITS.map((name) => ({
            title: LIMITS[name].title,
            cell: (/** @type {Override} */ own) => limitText(own[name]) || h('span.muted', 'inherited'),
          })),
          { title: '', class: 'num', cell: (own) => keyActions(target, own.key_base64, own.paused) },
        ],
        overrides.slice(first, end),
        {
          label: 'Overrides',
          key: (own) => own.key_base64,
          empty: empty(pages.cursor ? 'No overrides on this page' : 'No key has its own limits or a pause'),
        },
      ),
      pages.view(end < overrides.length ? { after, first: end } : next && { after: next }),
    ];
  });
  return { element: card('Overrides and paused keys', body), refresh };
}

/**
 * Returns a function that takes the stream's newest counts.
 * @param {import('./stream.js').Selection} selection @param {HTMLElement} root @param {Queue} queue
 * @param {() => unknown} changed Called after the user has changed something.
 */
export function flowView(selection, root, queue, changed) {
  /** @type {Target} */
  const target = {
    selection,
    queue,
    // A key's reason repeats the state of the queue, so the queue is read first.
    async after() {
      await changed();
      await Promise.all([keys.refresh(), overrides.refresh()]);
    },
  };
  // The lists need more permissions than the limits, so their problems replace only the lists.
  const [limits, keys, overrides] = [h('div'), keysCard(target), overridesCard(target)];
  root.append(limits, keys.element, overrides.element);
  return (/** @type {Queue} */ newest) => {
    target.queue = newest;
    render(limits, limitsCard(target));
    keys.update();
  };
}
