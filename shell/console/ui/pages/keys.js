// A keyspace's keys: the tree, one value, and live changes.

import { get, path } from '../lib/api.js';
import { h, render } from '../lib/dom.js';
import { receiptView } from '../lib/explain.js';
import { go, href } from '../lib/router.js';
import { button, card, header, keyspacePicker, notice, reveal, select } from '../lib/ui.js';
import { READ_LEVELS } from './keyspaces/contract.js';
import { changesPanel } from './keys/changes.js';
import { detailPanel } from './keys/detail.js';
import { Store } from './keys/store.js';
import { treePanel } from './keys/tree.js';
import { writeKey } from './keys/write.js';

/** @param {string} label @param {Element} control */
const inline = (label, control) => h('label.row', h('span.muted', label), control);

/** @param {import('../lib/router.js').Page} page */
export default async function show(page) {
  const { name, picker } = await keyspacePicker(page);
  const actions = h('div.row');
  page.root.append(header('Keys', 'Each result comes with a receipt of the guarantees that it met.', picker, actions));
  const { contract } = await get(path`/v1/keyspaces/${name}`, { read: 'eventual' });
  const store = new Store(page, name, contract);
  const [toolbar, result] = [h('div.toolbar'), h('div.stack', { role: 'status' })];

  /** @param {import('./keys/write.js').Written | undefined} written */
  function onWritten(written) {
    if (!written) return;
    const { title, tone, key, receipt, commandLine } = written;
    go('keys', store.params({ key, revision: null }));
    const dismiss = button('Dismiss', async () => render(result), { kind: 'quiet' });
    render(result, card(title, h('div.stack', tone, receiptView(receipt), commandLine), dismiss));
    reveal(result);
    refresh();
  }

  const tree = treePanel(store);
  const detail = detailPanel(store, onWritten);
  const refresh = () => {
    tree.refresh();
    detail.refresh();
  };
  const changes = store.isRaft ? changesPanel(store, refresh) : null;
  const create = async () => onWritten(await writeKey(store, store.bytes('prefix'), null));
  actions.append(button('New key', create, { kind: 'primary', icon: 'plus' }));

  function showToolbar() {
    const { level, revision } = store;
    // The node rejects strong reads of a leaderless keyspace.
    const levels = READ_LEVELS.filter((word) => word !== 'strong' || store.hasConditions);
    const byContract = ['', `${contract.read} (contract)`];
    const onLevel = (/** @type {string} */ read) => go('keys', store.params({ read }));
    const onchange = (/** @type {Event} */ event) =>
      go('keys', store.params({ revision: /** @type {HTMLInputElement} */ (event.currentTarget).value }));
    // Each shard has revisions of its own.
    const past = contract.shards > 1 ? `The key is shown at revision ${revision}, and the list as it is now. ` : null;
    const newest = h('a', { href: href('keys', store.params({ revision: null })) }, 'Show the newest');
    render(
      toolbar,
      inline('Read level', select([byContract, ...levels], level ?? '', onLevel)),
      store.hasHistory &&
        inline(
          'At revision',
          h('input', { type: 'number', min: 1, value: revision ?? '', placeholder: 'newest', onchange }),
        ),
      button('Refresh', async () => refresh(), { icon: 'refresh' }),
      revision && notice('info', past ?? `Revision ${revision} is shown. `, newest),
    );
  }

  function onSelection() {
    if ((page.params.get('keyspace') ?? name) !== name) return page.reopen();
    showToolbar();
    changes?.follow();
    tree.follow();
    detail.follow();
  }

  const right = h('div.stack.beside', result, detail.element, changes?.element);
  page.root.append(toolbar, h('div.split', tree.element, right));
  page.onParams(onSelection);
  onSelection();
}
