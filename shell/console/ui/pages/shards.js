// A keyspace's reshard, the shards of balanced keyspaces on their nodes, and the placer's moves.
import { act, cli } from '../lib/action.js';
import { get, request } from '../lib/api.js';
import { disruptionNotices, getCluster } from '../lib/cluster.js';
import { h } from '../lib/dom.js';
import { withCode } from '../lib/explain.js';
import { plural, sentence } from '../lib/format.js';
import { badge, button, card, empty, header, live, manualLink, notice, pager, table } from '../lib/ui.js';
import { legend, shardMap, titleOf } from './shards/map.js';
import { reshardCard } from './shards/reshard.js';

const REFRESH_MS = 1000;
/** Keyspaces on one page. */
const MAPS = 4;

/** @param {{is_held: boolean, is_settled: boolean}} placer @param {{state: string}} health */
function stateOf({ is_held, is_settled }, { state }) {
  if (state === 'outage') return badge('shards are stopped', 'bad');
  if (is_held) return badge('held', 'warn');
  return is_settled ? badge('settled', state === 'ok' ? 'ok' : '') : badge('at work', 'info');
}

/** @param {import('../lib/router.js').Page} page */
export default async function show(page) {
  const body = h('div.stack');
  const [maps, moves] = [pager(() => refresh()), pager(() => refresh())];
  const about = ['The placer spreads the shards of ', manualLink('docs/operating/scaling.md', 'balanced keyspaces')];
  page.root.append(header('Shards', [about, ' over the nodes and zones.']), h('div.stack', body));

  const toggle = (/** @type {boolean} */ isHeld) => {
    const action = isHeld ? 'Release' : 'Hold';
    const confirm = () =>
      act({
        title: `${action} the placer`,
        action,
        body: h('p', 'A held placer begins no move and no repair. Moves under way continue.'),
        command: () => cli(`placer ${action.toLowerCase()}`, {}),
        run: async () => {
          await request(isHeld ? 'DELETE' : 'PUT', '/v1/placer/hold');
          return isHeld ? 'The placer runs' : 'The placer is held';
        },
        after: refresh,
      });
    return button(action, confirm, { icon: isHeld ? 'play' : 'pause' });
  };

  /** @type {() => unknown} */
  const refresh = live(page.signal, body, REFRESH_MS, async () => {
    const keyspace = page.params.get('keyspace');
    /** @type {import('./shards/map.js').Placer} */
    const placer = await get('/v1/placer', { keyspace });
    const names = maps.slice([...new Set(placer.shards.map((shard) => shard.keyspace))], MAPS);
    if (!names.rows.length) {
      const create = cli('keyspace create', { shards: 12, placement: 'balanced' }, 'orders');
      const title = keyspace ? `Keyspace ${keyspace} is not balanced` : 'No keyspace is balanced';
      return card(null, empty(title, 'Further nodes add capacity only to such keyspaces.', create));
    }
    const cluster = await getCluster();
    const moving = moves.slice(placer.moves, 10);
    const list = table(
      [
        { title: 'Reason', cell: (move) => badge(move.reason) },
        { title: 'Move', class: 'wrap', cell: (move) => withCode(sentence(move.message)) },
      ],
      moving.rows,
      { label: 'Moves', key: (move) => `${move.keyspace}/${move.shard}`, empty: 'No shard moves' },
    );
    const count = h('span.grow.muted', `${plural(placer.moves.length, 'move')} under way`);
    return [
      h('div.row', stateOf(placer, cluster.health), count, legend(), toggle(placer.is_held)),
      disruptionNotices(cluster),
      placer.obstacles.map(({ message }) => notice('warn', null, withCode(sentence(message)))),
      names.rows.map((name) => card(titleOf(name), h('div.shard-frame', { tabindex: 0 }, shardMap(placer, name)))),
      names.bar,
      card('Moves', [list, moving.bar]),
    ];
  });
  body.before(await reshardCard(page, REFRESH_MS));
}
