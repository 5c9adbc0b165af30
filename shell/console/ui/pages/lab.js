// The lab: the user breaks nodes and links, and sees how three contracts respond.
import { get, request } from '../lib/api.js';
import { h, render, slot } from '../lib/dom.js';
import { drawing } from '../lib/drawing.js';
import { commandLine } from '../lib/explain.js';
import { capital, duration, sentence } from '../lib/format.js';
import { attempt, badge, button, card, header, live, select } from '../lib/ui.js';
import { lessons } from './lab/lessons.js';
import { linkOf, sides } from './lab/network.js';
import { legend, rows, verdict } from './lab/results.js';

/** Time that the supervisor may take for a fault or a check. */
const WAIT_MS = 120e3;

/** @param {import('../lib/router.js').Page} page */
export default function show(page) {
  /** The last response of `GET /lab/state`. @type {any} */
  let state;
  const actions = h('div.row');
  const stage = h('div.page');
  const lesson = slot('aside.card.lesson', { 'aria-label': 'Lessons' });
  const lessonKeyspace = lessons(page, lesson);

  /** @param {string} method @param {string} path @param {unknown} [json] */
  const act = async (method, path, json) => {
    await request(method, `/lab/${path}`, { json, waitMs: WAIT_MS });
    await refresh();
  };
  const inject = (/** @type {object} */ fault) => act('POST', 'faults', fault);
  const end = (/** @type {number} */ id) => act('DELETE', `faults/${id}`);
  const check = async () => {
    await act('POST', 'check');
    stage.lastElementChild?.scrollIntoView({ block: 'nearest' });
  };
  const selected = () => state.nodes.find((/** @type {any} */ { node }) => `${node}` === page.params.get('node'));
  const redraw = () => state && render(stage, view());

  /** Cuts a link, or ends the faults that cut it. @param {number} from @param {number} to */
  async function toggleLink(from, to) {
    const { cuts } = linkOf(state, from, to);
    if (!cuts.length) await inject({ kind: 'cut_link', from, to });
    for (const id of cuts) await end(id);
  }

  /** @param {{node: number, process: string}} target */
  function nodeActions({ node, process }) {
    /** @param {string} label @param {object} fault */
    const offer = (label, fault) => button(label, () => inject(fault), { disabled: process !== 'up' });
    return h(
      'div.row',
      { key: 'node', role: 'group', 'aria-label': `Faults of node ${node}` },
      h('strong', `Node ${node}`),
      offer('Kill', { kind: 'kill', node }),
      offer('Pause', { kind: 'pause', node }),
      offer('Cut off', { kind: 'cut', sides: [[node]] }),
      offer('Slow down', { kind: 'slow', node, ms: 200 }),
      offer('Lose responses', { kind: 'lose_responses', node }),
      button('Restart', () => inject({ kind: 'restart', node })),
    );
  }

  /** @param {any} fault */
  const faultRow = (fault) =>
    h(
      'div.row.fault',
      { key: fault.id },
      badge(duration(Math.floor(Math.max(state.now_ms - fault.since_ms, 0) / 1000) * 1000 || 1000), 'bad'),
      h('span.grow', capital(fault.text)),
      commandLine(`${state.command} ${fault.command}`),
      button('End', () => end(fault.id), { title: `End fault ${fault.id}` }),
    );

  function view() {
    const target = selected();
    const names = Object.keys(state.leaders);
    // A reader may also type a lesson's commands, without opening the lesson.
    const ofLesson = lessonKeyspace() ?? names.findLast((name) => name.startsWith('lesson-'));
    const keyspace = page.params.get('roles') ?? ofLesson ?? state.keyspaces[0].name;
    const choices = [...new Set([...names, keyspace])].map((name) => [name, `Roles in ${name}`]);
    const showRoles = (/** @type {string} */ roles) => {
      page.set({ roles });
      redraw();
    };
    const needsLeader = { disabled: !names.includes(keyspace) };
    const groups = sides(state, target?.node, keyspace);
    /** @type {number[]} */
    const ids = state.nodes.map((/** @type {any} */ { node }) => node);
    const minority = ids.slice(0, Math.floor((ids.length - 1) / 2));
    const picture = drawing({
      groups,
      width: stage.clientWidth - 30,
      height: 268,
      partitioned: true,
      link: (a, b) => linkOf(state, a, b),
      onlink: (a, b) => attempt(() => toggleLink(a, b)),
      onnode: (node) => {
        page.set({ node: node === target?.node ? null : node });
        redraw();
      },
    });
    const calm = state.settled ? 'The cluster is healthy' : 'The cluster is recovering';
    const hint = !state.faults.length && h('p.row.muted', 'Click a link to cut it, or a node to kill or pause it.');
    return [
      card(
        groups.length > 1 ? 'The network is split' : state.faults.length ? 'The cluster has faults' : calm,
        [h('div.canvas', picture), h('div.faults', target ? nodeActions(target) : hint, state.faults.map(faultRow))],
        select(choices, keyspace, showRoles, 'Keyspace whose leader has the crown'),
        button(`Split ${minority.length} | ${ids.length - minority.length}`, () =>
          inject({ kind: 'cut', sides: [minority] }),
        ),
        button('Cut off the leader', () => inject({ kind: 'cut', sides: [['leader']], keyspace }), needsLeader),
        button('Kill the leader', () => inject({ kind: 'kill', node: 'leader', keyspace }), needsLeader),
      ),
      state.without_load
        ? card('No load', h('p.muted', sentence(`${state.without_load}; a plain reset restores it`)))
        : card('The same requests under three contracts', rows(state), legend()),
      state.check && verdict(state),
    ];
  }

  const subtitle = 'During a partition (P), a keyspace stays consistent (C) or available (A). Cut a link, and compare.';
  page.root.append(header('Lab', subtitle, actions), h('div.stage.lab', stage, lesson));
  addEventListener('resize', redraw, { signal: page.signal });
  const refresh = live(page.signal, stage, 1000, async () => {
    state = await get('/lab/state');
    render(
      actions,
      h('a.button', { href: '/lab/timeline', download: 'lab.toml', title: 'Save the faults as a scenario' }, 'Save'),
      button('Check', check, { icon: 'check', title: 'Run the checkers on all that the load has seen' }),
      button('Heal', () => act('DELETE', 'faults'), { icon: 'refresh', kind: state.faults.length ? 'primary' : '' }),
    );
    return view();
  });
}
