// The tutorial's lessons, with a Run button for each block of commands.
import { get, request } from '../../lib/api.js';
import { h, icon, render } from '../../lib/dom.js';
import { button, copyButton, live, manualLink, notice, table } from '../../lib/ui.js';

/** @typedef {import('../../lib/dom.js').Child} Child */

/** The supervisor ends a script after 120 s. */
const SCRIPT_MS = 125e3;

/** @param {any[]} items @returns {Child} */
const spans = (items) =>
  items.map(({ text, code, strong, emphasis, link }) => {
    const styled = code ? h('code', text) : strong ? h('strong', text) : emphasis ? h('em', text) : text;
    return link ? manualLink(link, styled) : styled;
  });

/** The rows of a command's table begin with one space. They become cells, which fit the panel. @param {string} text */
const output = (text) =>
  text.split(/^/m).map((line) => {
    const cells = /^ \S/.test(line) && line.split(/(?<= {2})(?=\S)/).map((cell) => h('span', cell));
    return cells ? h('span.cells', cells) : line;
  });

/**
 * Fills the panel. Returns a function that names the first keyspace of the open lesson.
 * @param {import('../../lib/router.js').Page} page @param {HTMLElement} panel
 */
export function lessons(page, panel) {
  /** @type {any} */
  let tutorial;
  /** The last result of each script. @type {Map<number, any>} */
  const results = new Map();
  /** @type {number | null} */
  let running = null;
  const redraw = () => render(panel, view());

  /** @param {number} script */
  async function run(script) {
    if (running !== null) return;
    running = script;
    redraw();
    try {
      results.set(script, (await request('POST', '/lab/lessons/run', { json: { script }, waitMs: SCRIPT_MS })).data);
    } finally {
      running = null;
      redraw();
    }
  }

  /** @param {{script: number, commands: {command: string, expected: string}[]}} block */
  function terminal({ script, commands }) {
    const result = results.get(script);
    const lines = result
      ? result.output
          .split(/^(\$ (?:.*\\\n)*.*\n?)/m)
          .map((/** @type {string} */ part, /** @type {number} */ index) =>
            index % 2 ? h('strong', part) : output(part),
          )
      : commands.map(({ command, expected }) => [
          h('strong', `$ ${command}\n`),
          expected && h('span.muted', output(`${expected.trimEnd()}\n`)),
        ]);
    const status = running === script ? 'Running…' : result ? 'Output of your lab' : 'Expected output';
    return h(
      'div.terminal',
      { 'data-script': script },
      h(
        'div.row',
        h('span.grow.muted.small', { role: 'status' }, status),
        copyButton(commands.map(({ command }) => command).join('\n'), 'Copy the commands'),
        button('Run', () => run(script), { icon: 'play', disabled: running !== null && running !== script }),
      ),
      h('pre.wrap', lines),
      result?.timed_out && notice('warn', 'The commands took too long, and were stopped.'),
      result?.truncated && notice('warn', 'The output is shortened.'),
    );
  }

  /** @param {any} item @returns {Child} */
  function block(item) {
    switch (item.kind) {
      case 'list': {
        const items = item.items.map((/** @type {any[]} */ part) => h('li', spans(part)));
        return h(item.ordered ? 'ol' : 'ul', items);
      }
      case 'table': {
        /** @param {any[]} title @param {number} at */
        const column = (title, at) => ({
          title: spans(title),
          class: 'wrap',
          cell: (/** @type {any} */ row) => spans(row[at]),
        });
        return table(item.head.map(column), item.rows);
      }
      case 'code':
        return h('pre.code.wrap', item.text);
      case 'console':
        return terminal(item);
      case 'details':
        return h('details', h('summary', item.summary), h('div.stack', item.blocks.map(block)));
      default:
        return h('p', spans(item.spans));
    }
  }

  /** @param {number | null} number */
  function open(number) {
    page.set({ lesson: number, roles: null });
    redraw();
    panel.querySelector('h2')?.focus();
  }

  function view() {
    /** @type {any[]} */
    const all = tutorial.lessons;
    const number = Number(page.params.get('lesson'));
    const lesson = all[number - 1];
    const entry = (/** @type {any} */ { number: shown, title }, /** @type {number} */ index) => {
      const content = [h('span.step', shown ?? icon('check')), h('span.grow', title), icon('right')];
      return h('li', h('button', { type: 'button', onclick: () => open(index + 1) }, content));
    };
    const title = lesson ? [lesson.number && `${lesson.number}. `, lesson.title] : 'Lessons';
    const content = lesson
      ? [
          lesson.blocks.map(block),
          all[number] && button(`Next: ${all[number].title}`, () => open(number + 1), { kind: 'wrap' }),
        ]
      : [
          h('p.muted', 'Each lesson answers one question in about two minutes, on a lab of three nodes.'),
          h('ol.menu', all.map(entry)),
          h('details', h('summary', 'About the tutorial'), h('div.stack', tutorial.intro.map(block))),
        ];
    return [
      h(
        'div.card-head',
        h('h2.grow', { tabindex: -1 }, title),
        lesson && button('All lessons', () => open(null), { kind: 'quiet' }),
      ),
      h('div.card-body', { key: number }, content),
    ];
  }

  live(page.signal, panel, 0, async () => {
    tutorial = await get('/lab/lessons');
    return view();
  });
  return () => {
    /** @type {{commands?: {command: string}[]}[]} */
    const blocks = tutorial?.lessons[Number(page.params.get('lesson')) - 1]?.blocks ?? [];
    const commands = blocks.flatMap((item) => item.commands ?? []).map(({ command }) => command);
    return /keyspace create (\S+)/.exec(commands.join('\n'))?.[1];
  };
}
