// Writes that need a person: held writes, differences, superseded writes and lost writes.
import { act, cli, noEffect, scopeNote } from '../lib/action.js';
import { get, isUnreachable, Problem, path, request } from '../lib/api.js';
import { bodyOf, getAll, problemOf } from '../lib/batch.js';
import { h, render } from '../lib/dom.js';
import { problemView } from '../lib/explain.js';
import { ago, bytes, count, nodeList, plural, sentence, time } from '../lib/format.js';
import { badge, button, card, empty, header, live, notice, pager, reveal } from '../lib/ui.js';
import { fromBase64, printable, toBytes, valueView } from '../lib/value.js';

/** @typedef {import('../lib/dom.js').Child} Child */
/** @typedef {import('../lib/batch.js').Part} Part */
/** @typedef {{pages: ReturnType<typeof pager>, inner: ReturnType<typeof pager>, after: () => void}} View */

const [ITEMS, KEYSPACES, IDS_MAX] = [10, 20, 128];
/** A count of superseded writes costs a long page, so the lists that are not selected are counted less often. */
const RECOUNT_MS = 30_000;
/** @type {Record<string, string>} */
const EXPLANATIONS = {
  held: 'The write waits for your decision.',
  applied: 'The write replaced a value that its writer had not seen.',
  merged: 'The operations ran on a value that another writer had changed.',
  changed: 'Another writer had changed the key.',
  after_refused: 'The previous write to this key was refused or is held.',
  below_minimum: 'The write would take the counter below its minimum.',
  over_quota: 'The write would exceed the quota.',
  invalid_operation: 'The operations cannot run on the current value.',
  key_reused: 'Another request used the same idempotency key.',
  key_forgotten: 'The write may be a duplicate of a retry.',
  declined: 'A client or an operator refused the held write.',
};
/** The keyspaces' contracts, by name. @type {Map<string, any>} */
let contracts = new Map();

/** @param {{data: {acknowledged: number}}} response @param {string} noun */
const acknowledged = ({ data: { acknowledged: n } }, noun) =>
  n ? `Acknowledged ${plural(n, noun)}.` : noEffect('the acknowledgement had happened before');
/** @param {string} text */
const muted = (text) => h('p.muted', text);
/** @param {string} keyspace */
const isPlain = (keyspace) => (contracts.get(keyspace)?.values ?? 'register') === 'register';
/** @param {string} keyspace @param {any} value */
const stored = (keyspace, value) => valueView(isPlain(keyspace) ? value : JSON.stringify(value));
/** @param {string} label @param {Child} value */
const side = (label, value) => h('div', h('p.muted.small', label), value);

/** @param {string} key @param {string} title @param {Child} state @param {Child} body @param {Child[]} actions */
const item = (key, title, state, body, ...actions) =>
  h('div', { key }, card(title, h('div.stack', h('div.row', state), body), ...actions));

/** @param {string} keyspace @param {string} key Percent-encoded. */
const valuePath = (keyspace, key) =>
  `${path`/v1/keyspaces/${keyspace}`}/${isPlain(keyspace) ? 'keys' : 'values'}/${key}`;

/** @param {string} keyspace @param {Part} part The response to a read of `valuePath`. */
function currentView(keyspace, { status, json, text, base64 }) {
  if (status !== 200) return muted(json?.code === 'KEY_NOT_FOUND' ? 'The key does not exist.' : sentence(json?.detail));
  if (!isPlain(keyspace)) return valueView(JSON.stringify(json.value));
  return valueView(base64 ? { base64 } : (text ?? ''));
}

/** The values that keys have now. @param {{keyspace: string, key: string}[]} keys The keys are percent-encoded. */
async function currentValues(keys) {
  const parts = await getAll(keys.map(({ keyspace, key }) => valuePath(keyspace, key)));
  return parts.map((part, at) => currentView(keys[at].keyspace, part));
}

/** The revision of a key in a read: 0 if the key does not exist, and null if the read failed. @param {Part} part */
function revisionOf({ status, json, headers }) {
  if (status !== 200) return json?.code === 'KEY_NOT_FOUND' ? '0' : null;
  return String(json?.mod_revision ?? headers?.['quorate-mod-revision']);
}

/** @param {string} keyspace @param {Part} part */
const nowSide = (keyspace, part) =>
  side(`The value now${part.status === 200 ? `, revision ${revisionOf(part)}` : ''}`, currentView(keyspace, part));

/** @param {string} keyspace @param {any} write */
const pathOfWrite = (keyspace, write) => valuePath(keyspace, path`${toBytes(write.key)}`);

/** @param {string} url The held write. @param {'apply' | 'refuse'} decision @param {Record<string, string>} [headers] */
async function decide(url, decision, headers) {
  const { data } = await request('POST', `${url}/decision`, { json: { decision }, headers });
  if ((data.outcome === 'refused') === (decision === 'refuse')) return `The write is ${data.outcome}.`;
  throw new Error(
    `The write is ${data.outcome} instead. ${EXPLANATIONS[data.reason] ?? 'Another client decided first.'}`,
  );
}

/**
 * Applies a held write to the value that the dialog shows.
 * @param {string} keyspace @param {any} write @param {string} name @param {() => void} after
 */
async function apply(keyspace, write, name, after) {
  const url = path`/v1/keyspaces/${keyspace}/provisional/${write.id}`;
  const now = h('div');
  /** The condition that the key is as shown. @type {Record<string, string>} */
  let condition;
  async function showKey() {
    const [part] = await getAll([`${pathOfWrite(keyspace, write)}?read=strong`]);
    const revision = revisionOf(part);
    if (revision === null) throw problemOf(part);
    render(now, nowSide(keyspace, part));
    condition = revision === '0' ? { 'If-None-Match': '*' } : { 'If-Match': `"${revision}"` };
  }
  await showKey();
  return act({
    title: 'Apply the held write',
    action: 'Apply',
    name,
    after,
    body: [h('p', 'The write is applied to this value of the key.'), now],
    command: () => cli('provisional apply', { keyspace }, write.id),
    run: () =>
      decide(url, 'apply', condition).catch(async (error) => {
        if (!(error instanceof Problem && error.status === 412)) throw error;
        await showKey();
        throw new Error('The key has changed, so the write is still held. Review the value above, and apply again.');
      }),
  });
}

/** @param {string} keyspace @param {any} difference @param {Part | undefined} now @param {View} view */
function differenceItem(keyspace, { id, outcome, reason, write, found }, now, { after }) {
  const [base, key] = [path`/v1/keyspaces/${keyspace}`, printable(write.key, 80)];
  const name = key === write.key ? key : id;
  const refuse = () =>
    act({
      title: 'Refuse the held write',
      action: 'Refuse',
      name,
      after,
      body: h('p', 'The key keeps its current value, and the write has no effect.'),
      command: () => cli('provisional refuse', { keyspace }, id),
      run: () => decide(`${base}/provisional/${id}`, 'refuse'),
    });
  const undo = () =>
    act({
      title: 'Undo the outcome',
      action: 'Undo',
      name,
      after,
      body: h(
        'p',
        outcome === 'refused' ? 'The refused write is applied.' : 'The key gets its earlier value again.',
        ' The undo fails if the key has changed since.',
      ),
      command: () => cli('differences undo', { keyspace }, id),
      async run(once) {
        return `Undone at revision ${(await once('POST', `${base}/differences/${id}/undo`)).data.revision}.`;
      },
    });
  const acknowledge = () =>
    act({
      title: 'Acknowledge the outcome',
      action: 'Acknowledge',
      after,
      body: h('p', 'No key changes. The difference leaves the list, and can no longer be undone.'),
      command: () => cli('differences acknowledge', { keyspace }, id),
      run: async () => acknowledged(await request('DELETE', `${base}/differences/${id}`), 'difference'),
    });
  const written =
    write.op === 'put'
      ? valueView(write.value)
      : write.op === 'operate'
        ? valueView(JSON.stringify(write.operations))
        : muted(write.op === 'delete' ? 'The write deletes the key.' : `A ${write.op} of ${write.amount} reserved.`);
  const met = !found
    ? muted('The key did not exist.')
    : found.value === null
      ? muted('Compaction has removed the value.')
      : stored(keyspace, found.value);
  return item(
    id,
    key,
    [badge(outcome, outcome === 'held' ? 'warn' : 'info'), EXPLANATIONS[reason ?? outcome]],
    h(
      'div.cols',
      side(`Written on node ${write.node}${write.client && ` by ${write.client}`}, ${ago(write.time_ms)}`, written),
      side(`The majority's value${found ? `, revision ${found.revision}` : ''}`, met),
      now && revisionOf(now) !== String(found?.revision ?? 0) && nowSide(keyspace, now),
    ),
    outcome === 'held'
      ? [button('Apply', () => apply(keyspace, write, name, after)), button('Refuse', refuse)]
      : [button('Undo', undo), button('Acknowledge', acknowledge)],
  );
}

/** @param {string} keyspace @param {View} view */
async function differences(keyspace, view) {
  const url = path`/v1/keyspaces/${keyspace}/differences`;
  const {
    differences: items,
    next,
    through,
    total,
    held,
    pending,
    absent,
  } = await get(url, { after: view.pages.cursor, limit: ITEMS });
  /** @type {any[]} */
  const waiting = items.filter((/** @type {any} */ one) => one.outcome === 'held');
  const now = await getAll(waiting.map(({ write }) => pathOfWrite(keyspace, write)));
  const all = async () => {
    // The end of the list as it is now, so that later differences stay.
    let last = { next, through };
    while (last.next) last = await get(url, { after: last.next });
    const query = { through: last.through };
    return act({
      title: 'Acknowledge all differences',
      action: 'Acknowledge all',
      name: keyspace,
      after: view.after,
      body: h('p', 'No key changes. All differences leave the list, also those on other pages. Held writes stay.'),
      command: () => cli('differences acknowledge', { all: true, keyspace }),
      run: async () => acknowledged(await request('DELETE', url, { query }), 'difference'),
    });
  };
  return [
    h(
      'div.row',
      h('h2.grow', `Held writes and differences in ${keyspace}`),
      total > held && button('Acknowledge all', all),
    ),
    (absent.length > 0 || pending > 0) &&
      notice(
        'warn',
        'The list may grow',
        absent.length > 0 && `Unreachable: ${nodeList(absent.map((/** @type {any} */ { node }) => node))}. `,
        pending > 0 && `Pending on this node: ${plural(pending, 'write')}.`,
      ),
    items.map((/** @type {any} */ one) => differenceItem(keyspace, one, now[waiting.indexOf(one)], view)),
    !items.length && card(null, empty('No differences', 'A provisional write that meets a conflict appears here.')),
    view.pages.view(next),
  ];
}

/** The node's pages are long, so `inner` divides them. @param {any} data @param {View} view */
function divide(data, { pages, inner }) {
  /** @type {{rows: any[], bar: Child}} */
  const { rows, bar } = inner.slice(data.items, ITEMS);
  return { rows, bars: [bar, rows.at(-1) === data.items.at(-1) && pages.view(data.next)] };
}

/** @param {string} keyspace @param {any} data @param {View} view */
async function superseded(keyspace, data, view) {
  const { rows, bars } = divide(data, view);
  const now = await currentValues(rows.map(({ key }) => ({ keyspace, key })));
  return [
    h('h2', `Superseded writes in ${keyspace}`),
    muted(
      'Two nodes wrote a key at the same time, and reads return the later write. ' +
        'To keep a superseded value, write it again.' +
        (data.dropped ? ` Dropped from the list: ${count(data.dropped)}.` : ''),
    ),
    rows.map((one, at) =>
      item(
        `${one.key}/${one.part}/${one.wall_ms}/${one.node}`,
        printable(fromBase64(one.key_base64), 80),
        [
          badge('superseded', 'info'),
          one.part !== null && `Part ${one.part}. `,
          `Node ${one.by.node ?? 'unknown'} accepted the winning write at ${time(one.by.wall_ms)}.`,
        ],
        h(
          'div.cols',
          side(`Written on node ${one.node ?? 'unknown'}, ${ago(one.wall_ms)}`, [
            valueView(fromBase64(one.value_base64)),
            one.value_bytes > 1024 && muted(`Only the first 1 KiB of ${bytes(one.value_bytes)} is kept.`),
          ]),
          side('The value now', now[at]),
        ),
      ),
    ),
    !rows.length && card(null, empty('No superseded writes')),
    bars,
    cli('conflicts', { keyspace }),
  ];
}

/** @param {any} loss */
function lossText(loss) {
  const nodes = nodeList(loss.nodes ?? []);
  if (loss.kind === 'more')
    return `Up to ${plural(loss.writes, 'more write')} of node ${loss.leader} in term ${loss.term}.`;
  if (loss.kind === 'recovery')
    return `The cluster continues without the data of ${nodes}. ${loss.risks.map(sentence).join(' ')}`;
  if (loss.kind === 'bound') {
    const elected = time(loss.elected_wall_ms);
    return `Writes before the election at ${elected} may be lost. They are listed after the return of ${nodes}.`;
  }
  return (
    `Node ${loss.leader} ${loss.acknowledged === 'yes' ? 'acknowledged' : 'may have acknowledged'} this ` +
    `${loss.operation} in the keyspace ${loss.keyspace} at ${time(loss.wall_ms)}.`
  );
}

/** @param {any} data @param {View} view */
async function lost(data, view) {
  const { rows, bars } = divide(data, view);
  const writes = rows.filter((loss) => loss.kind === 'write');
  const now = await currentValues(writes);
  /** @param {{id: string}[]} losses */
  async function remove(losses) {
    const sum = { acknowledged: 0 };
    for (let at = 0; at < losses.length; at += IDS_MAX) {
      const ids = losses.slice(at, at + IDS_MAX).map(({ id }) => id);
      const { data: result } = await request('DELETE', '/v1/lost-writes', { query: { ids: ids.join() } });
      sum.acknowledged += result.acknowledged;
    }
    return acknowledged({ data: sum }, 'item');
  }
  const body = () => h('p', 'No key changes. The record of the loss is removed for all users.');
  const all = () =>
    act({
      title: `Acknowledge ${plural(data.items.length, 'item')}`,
      action: 'Acknowledge all',
      name: 'all',
      body: [body(), data.next && h('p', 'The items on later pages stay.')],
      after: view.after,
      command: () => cli('lost-writes', { acknowledge: 'all' }),
      run: () => remove(data.items),
    });
  return [
    h('div.row', h('h2.grow', 'Lost writes'), rows.length > 1 && button('Acknowledge all', all)),
    rows.map((loss) =>
      item(
        loss.id,
        loss.kind === 'write' ? printable(fromBase64(loss.key_base64), 80) : loss.keyspace,
        [badge(loss.state ?? 'possibly lost', loss.state === 'lost' ? 'bad' : 'warn'), lossText(loss)],
        loss.kind === 'write' &&
          h(
            'div.cols',
            side(
              'The lost write',
              muted(
                `Its value is not kept. Client: ${loss.client || 'unnamed'}. ` +
                  `Request ID: ${loss.request_id || 'none'}.`,
              ),
            ),
            side('The value now', now[writes.indexOf(loss)]),
          ),
        button('Acknowledge', () =>
          act({
            title: 'Acknowledge the loss',
            action: 'Acknowledge',
            body: body(),
            after: view.after,
            command: () => cli('lost-writes', { acknowledge: loss.id }),
            run: () => remove([loss]),
          }),
        ),
      ),
    ),
    !rows.length &&
      card(
        null,
        empty(
          'No lost writes to show',
          'A failover can lose a write that was acknowledged with ack = leader. Such a write appears here.',
        ),
      ),
    bars,
  ];
}

/** @param {import('../lib/router.js').Page} page */
export default async function show(page) {
  const content = h('div.stack');
  page.root.append(header('Attention', 'Writes that were lost, superseded, refused or held after a failure.'), content);
  const note = scopeNote('The lists need the permission read on a whole keyspace. Other keyspaces are left out.');
  const [sources, inner] = [pager(() => refresh()), pager(() => refresh())];
  const pages = pager(() => {
    inner.reset();
    return refresh();
  });
  const view = { pages, inner, after: () => refresh() };
  /** The text of each list's count. */
  const counted = new Map();
  let countedMs = 0;
  /** @param {any} data @param {string} noun */
  const amount = (data, noun) => data.items.length > 0 && `${count(data.items.length)}${data.next ? '+' : ''} ${noun}`;

  const refresh = live(page.signal, content, 5000, async () => {
    /** @type {{keyspaces: any[]}} */
    const { keyspaces } = await get('/v1/keyspaces', { read: 'eventual' });
    contracts = new Map(keyspaces.map(({ name, contract }) => [name, contract]));
    /** @param {string} name */
    const isLeaderless = (name) => contracts.get(name)?.replication === 'leaderless';
    const names = [...contracts.keys()].filter(
      (name) => isLeaderless(name) || contracts.get(name).on_partition === 'degrade',
    );
    const { rows, bar } = sources.slice(names, KEYSPACES);
    if (Date.now() - countedMs > RECOUNT_MS) {
      counted.clear();
      countedMs = Date.now();
    }
    const asked = rows.filter((name) => !isLeaderless(name) || !counted.has(name));
    const [losses, ...parts] = await getAll([
      '/v1/lost-writes',
      ...asked.map((name) => path`/v1/keyspaces/${name}/` + (isLeaderless(name) ? 'conflicts' : 'differences?limit=1')),
    ]);
    for (const [at, { status, json }] of parts.entries()) {
      const name = asked[at];
      if (status !== 200) counted.set(name, 'unknown');
      else if (isLeaderless(name)) counted.set(name, amount(json, 'superseded'));
      else
        counted.set(name, json.held ? `${count(json.held)} held` : json.total > 0 && plural(json.total, 'difference'));
    }
    counted.set('', losses.status === 200 ? amount(losses.json, 'lost') : 'unknown');
    if (!page.params.has('keyspace') && !page.params.has('tab')) {
      const first = ['', ...rows].find((name) => counted.get(name));
      page.set(first ? { keyspace: first } : { tab: 'lost' });
    }
    const selected = page.params.get('keyspace') ?? '';
    const detail = await (async () => {
      if (!selected)
        return lost(pages.cursor ? await get('/v1/lost-writes', { after: pages.cursor }) : bodyOf(losses), view);
      if (!isLeaderless(selected)) return differences(selected, view);
      const data = await get(path`/v1/keyspaces/${selected}/conflicts`, { cursor: pages.cursor });
      if (!pages.cursor) counted.set(selected, amount(data, 'superseded'));
      return superseded(selected, data, view);
    })().catch((error) => (isUnreachable(error) ? Promise.reject(error) : problemView(error)));
    const entries = ['', ...rows].map((name) =>
      h(
        'li',
        { key: name },
        h(
          'button',
          {
            'aria-current': String(name === selected),
            async onclick() {
              page.set({ keyspace: name || null, tab: name ? null : 'lost' });
              pages.reset();
              inner.reset();
              await refresh();
              reveal(content.querySelector('.split > :last-child') ?? content);
            },
          },
          h('span.grow.clip', name || 'Lost writes'),
          counted.get(name) ? badge(counted.get(name), 'warn') : h('span.muted.small', 'none'),
        ),
      ),
    );
    return h('div.split.index', h('div.stack', card(null, [h('ul.menu', entries), bar]), note), h('div.stack', detail));
  });
}
