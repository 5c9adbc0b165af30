// Streams and consumer groups: a page of names, and the selected one.
import { cli, scopeNote } from '../lib/action.js';
import { path } from '../lib/api.js';
import { getAll } from '../lib/batch.js';
import { h } from '../lib/dom.js';
import { compact, plural } from '../lib/format.js';
import { go, href } from '../lib/router.js';
import { button, card, empty, header, keyspacePicker, live, pager, reveal, tabs } from '../lib/ui.js';
import { lagOf, showGroup } from './streams/group.js';
import { queueSummary } from './streams/queue.js';
import { read } from './streams/reads.js';
import { showStream } from './streams/stream.js';
import { create } from './streams/stream-actions.js';

const NAMES = 20;
const TABS = { streams: 'Streams', groups: 'Consumer groups' };

/** The value of `after` with which a list starts at `name`. @param {string} name */
function before(name) {
  const points = [...name].map((letter) => letter.codePointAt(0) ?? 1);
  return name ? String.fromCodePoint(...points.slice(0, -1), (points.at(-1) ?? 1) - 1, 0x10ffff) : undefined;
}

/** @param {import('../lib/router.js').Page} page */
export default async function show(page) {
  const { name: keyspace, picker } = await keyspacePicker(page, (one) => one.contract.replication === 'raft');
  const kind = page.params.has('group') || page.params.get('tab') === 'groups' ? 'group' : 'stream';
  const base = path`/v1/keyspaces/${keyspace}`;
  const note = scopeNote(`The list has only the ${kind}s on which you have read, write or manage.`);
  const [list, detail] = [h('div'), h('div.stack')];
  const pages = pager(() => refresh());
  const find = h('input', {
    type: 'search',
    placeholder: 'Start at name',
    'aria-label': 'Start at name',
    oninput() {
      pages.reset();
      refresh();
    },
  });
  const side = h('div.stack', find, list);
  page.root.append(
    header(
      'Streams',
      'Ordered logs of records, and the consumer groups that process them.',
      picker,
      button('New stream', () => create(keyspace), { icon: 'plus' }),
    ),
    tabs(Object.entries(TABS), `${kind}s`, (tab) => go('streams', { keyspace, tab })),
    h('div.split.index', side, detail),
  );

  let selection = new AbortController();
  function open() {
    selection.abort();
    selection = new AbortController();
    const [name, signal] = [page.params.get(kind), AbortSignal.any([page.signal, selection.signal])];
    detail.replaceChildren();
    if (name) (kind === 'group' ? showGroup : showStream)({ page, signal, keyspace, name }, detail);
  }

  /** @param {string} name */
  function select(name) {
    const cleared = { stream: null, partition: null, state: null, reason: null, key: null };
    page.set({ ...cleared, [kind]: name, tab: kind === 'group' ? 'groups' : null });
    open();
  }

  const refresh = live(page.signal, list, 10_000, async () => {
    const data = await read(`${base}/${kind}s`, { after: pages.cursor ?? before(find.value), limit: NAMES });
    /** @type {any[]} */
    const items = data[`${kind}s`];
    // The queues of durable functions sort before most names, but the user's own are of more interest.
    const first = items.find(({ name }) => !name.startsWith('_runs.')) ?? items.at(0);
    if (!page.params.has(kind) && first) select(first.name);
    if (!items.length) {
      if (find.value || pages.cursor) return card(null, [empty('No further names'), pages.view(null)]);
      const example =
        kind === 'group'
          ? cli('stream read', { group: 'billing', keyspace }, 'orders')
          : cli('stream create', { keyspace }, 'orders');
      const hint = kind === 'group' ? 'A group appears when its first consumer reads.' : 'Create the first stream:';
      return card(null, empty(`No ${kind}s in ${keyspace}`, hint, example, note));
    }
    /** @param {any} group */
    const progressUrl = ({ name, shared }) =>
      `${base}${path`/groups/${name}`}${shared ? '/queues?' : '?limit=1&'}read=eventual`;
    const progress = kind === 'group' ? await getAll(items.map(progressUrl)) : [];
    /** @param {any} item @param {number} at */
    const summary = (item, at) => {
      if (kind === 'stream') return plural(item.contract.partitions, 'partition');
      const { status, json } = progress[at];
      if (item.shared) return status === 200 ? queueSummary(json.queues) : 'jobs unknown';
      return `lag ${status === 200 ? compact(lagOf(json)) : 'unknown'}`;
    };
    const entries = items.map((item, at) =>
      h(
        'li',
        { key: item.name },
        h(
          'a',
          {
            href: href('streams', { keyspace, [kind]: item.name }),
            'aria-current': String(item.name === page.params.get(kind)),
            /** @param {MouseEvent} event */
            onclick(event) {
              if (event.ctrlKey || event.metaKey) return;
              event.preventDefault();
              select(item.name);
              reveal(detail);
              refresh();
            },
          },
          h('span.grow.clip', item.name),
          h('span.muted.small', summary(item, at)),
        ),
      ),
    );
    return [card(null, [h('ul.menu', entries), pages.view(data.next)]), note];
  });
  open();
}
