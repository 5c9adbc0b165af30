// The audit log, newest records first.
import { cli } from '../../lib/action.js';
import { get } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { count, time } from '../../lib/format.js';
import { badge, card, empty, live, pager, table } from '../../lib/ui.js';
import { printable } from '../../lib/value.js';

const ROWS = 50;

/** @param {import('../../lib/router.js').Page} page @param {HTMLElement} root */
export function showAudit(page, root) {
  const pages = pager(() => refresh());
  const refresh = live(page.signal, root, 5000, async () => {
    const {
      records: [first],
      end: last,
    } = await get('/v1/audit', { max: 1 });
    const [start, end] = [first?.offset ?? last, Number(pages.cursor ?? last)];
    const from = Math.max(start, end - ROWS);
    /** @type {any[]} */
    const records = [];
    // A response with large records ends early.
    for (let at = from; at < end; ) {
      const part = await get('/v1/audit', { from: at, max: end - at });
      records.push(...part.records.filter((/** @type {any} */ { offset }) => offset < end));
      at = part.records.length ? part.next : end;
    }
    return [
      card(null, [
        table(
          [
            { title: 'Time', cell: (event) => time(event.time_ms) },
            {
              title: 'Outcome',
              cell: ({ outcome }) =>
                badge(outcome, outcome === 'allowed' ? 'ok' : outcome === 'denied' ? 'bad' : 'warn'),
            },
            { title: 'User', cell: (event) => event.user ?? '–' },
            { title: 'Action', cell: (event) => event.action + (event.count > 1 ? ` × ${count(event.count)}` : '') },
            { title: 'Resource', class: 'wrap long', cell: (event) => printable(event.resource ?? '', 1024) },
            {
              title: 'Source',
              cell: (event) => [event.api, event.address, `node ${event.node}`].filter(Boolean).join(' · '),
            },
          ],
          records.reverse().map(({ offset, event }) => ({ ...event, offset })),
          {
            label: 'Audit log',
            key: (event) => String(event.offset),
            empty: empty(
              'The audit log is empty',
              'The log begins with the first change of a user, role or protection.',
            ),
          },
        ),
        pages.view(from > start ? String(from) : null),
      ]),
      h('div', cli('audit', { from })),
    ];
  });
}
