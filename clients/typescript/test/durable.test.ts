// Durable functions against a real node, which QUORATE_BINARY names.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { after, test } from 'node:test';
import { type Keyspace, Reject, type Run, RunCancelled, RunFailed, type Transaction, txn, WaitTimeout } from 'quorate';
import { startServer } from 'quorate/testing';

const server = await startServer();
after(() => server.close());
const HOUR_MS = 3_600_000;
const NOW = { timeoutMs: 0 };

function check(name: string, body: (shop: Keyspace) => Promise<void>) {
  test(name, { timeout: 60_000 }, () => server.withKeyspace(body));
}

check('a run repeats no step across its waits', async (shop) => {
  const keys: string[] = [];
  const body = async (run: Run, item: string) => {
    await run.transaction('reserve', (tx) => tx.increment(item, -1));
    await run.step('charge', (step) => keys.push(step.idempotencyKey));
    run.progress({ charged: true });
    await run.sleep('cool', HOUR_MS);
    // A function that catches the end of its call still waits.
    const address = await run.wait('address', { timeoutMs: HOUR_MS }).catch((error) => error instanceof WaitTimeout);
    await run.sleep('pack', HOUR_MS);
    return [address, run.key, run.version];
  };
  const order = shop.function('order', body, { version: 3 });
  await shop.transaction((tx) => tx.start(order, 'early', 'tea', { key: 'ann' }));
  const started = await shop.transact({ then: [txn.start(order, 'early', 'pen'), txn.start('order', 'late', 'tea')] });
  assert.deepEqual(started.results, [{ created: false }, { created: true }]);
  assert.equal((await order.signal('early', 'address', 'Oslo')).changed, true);
  assert.equal((await order.signal('early', 'address')).changed, false);
  assert.deepEqual(await server.runUntilIdle(order), []);
  const { state, waitsFor, progress } = await order.status('late');
  assert.deepEqual([state, waitsFor, progress], ['waiting', 'cool', { charged: true }]);
  await assert.rejects(order.result('late', NOW), { code: 'DEADLINE_EXCEEDED' });
  for (const _ of ['cool', 'address']) {
    assert.equal(await server.advanceTime(shop, HOUR_MS), 2);
    assert.deepEqual(await server.runUntilIdle(order), []);
  }
  await order.signal('late', 'address', 'too late');
  assert.equal(await server.skipWaits(shop), 1);
  await order.worker().runUntilIdle();

  assert.deepEqual(await order.results(['early', 'late'], NOW), [
    ['Oslo', 'ann', 3],
    [true, null, 3],
  ]);
  assert.deepEqual([(await shop.get('tea')).text, keys.length, new Set(keys).size], ['-2', 2, 2]);
  assert.equal((await order.show('late')).steps.map(({ name }) => name).join(), 'reserve,charge,cool,address,pack');
  assert.deepEqual(await Array.fromAsync(order.list({ key: 'ann' }), ({ id }) => id), ['early']);
  assert.equal((await shop.functions())[0]?.completed, 2);
  assert.equal((await order.delete('early')).changed, true);
  await assert.rejects(order.result('early'), { code: 'KEY_NOT_FOUND' });
});

check('a failed run is undone or resumed', async (shop) => {
  const events: unknown[] = [];
  let isMended = false;
  const order = shop.function('order', async (run) => {
    const reserve = (tx: Transaction) => {
      tx.increment('tea', -1);
      return 'tea';
    };
    await run.transaction('reserve', reserve, { undo: (tx) => tx.increment(tx.value, 1) });
    await run.step('charge', () => 'payment 7', {
      undo: async (step) => events.push(step.value, (await shop.get('tea')).text),
    });
    const ship = ({ attempt }: { attempt: number }) => {
      events.push(attempt);
      throw new Error('no route');
    };
    await run.step('ship', ship, { attempts: 2, backoffMs: HOUR_MS });
  });
  const audit = shop.function('audit', (run) =>
    run.step('check', () => (isMended ? 'fine' : Promise.reject(new Reject('no stock')))),
  );
  await Promise.all([order.start('1'), audit.start('1')]);
  assert.equal(String(await server.runUntilIdle(order)), 'Error: no route');
  await server.skipWaits(shop);
  const errors = await server.runUntilIdle(order, audit);
  assert.equal(errors.map((error) => Object(error).name).join(), 'Error,StepFailed,Reject,StepFailed');
  assert.deepEqual([events, (await shop.get('tea')).text], [[1, 2, 'payment 7', '-1'], '0']);
  await assert.rejects(
    order.result('1', NOW),
    (error) => error instanceof RunFailed && error.run.failedStep === 'ship',
  );
  await assert.rejects(order.resume('1'), { code: 'CONFLICT' });
  isMended = true;
  await audit.resume('1');
  assert.deepEqual([await server.runUntilIdle(audit), await audit.result('1', NOW)], [[], 'fine']);
});

check('a mistake fails only its own run', async (shop) => {
  const mistakes: Record<string, (run: Run) => unknown> = {
    'two steps with the name': (run) => run.step('a', () => 1).then(() => run.step('a', () => 2).catch(() => {})),
    'begins during the step a': (run) => Promise.allSettled([run.step('a', () => 1), run.step('b', () => 2)]),
    'begins during the step w': (run) => Promise.race([run.wait('w'), run.sleep('timeout', HOUR_MS)]),
    'returned during the step a': (run) => void run.step('a', () => new Promise(() => {})),
    'not a valid name': (run) => run.step('a\n', () => 1),
    'value is not JSON': (run) => run.step('a', () => 1n),
    'result has 600002 bytes': () => 'x'.repeat(600_000),
    INVALID_ARGUMENT: (run) => run.start('a', 'no such name'),
    'after a wrong child': (run) => run.start('a', 'no such name').then(() => Promise.reject(new Error(run.id))),
    STREAM_NOT_FOUND: (run) => run.transaction('a', (tx) => tx.append('none', 'x'), { attempts: 1 }),
  };
  const faulty = shop.function('mistakes', (run) => (mistakes[run.id] ?? (() => 'fine'))(run));
  await faulty.startMany([...Object.keys(mistakes), 'sound'].map((id) => ({ id })));
  await faulty.worker().runUntilIdle({ concurrency: 10, onError() {} });
  assert.equal(await faulty.result('sound', NOW), 'fine');
  for (const id of Object.keys(mistakes)) {
    const { state, error } = await faulty.status(id);
    assert.deepEqual([state, error?.includes(id)], ['failed', true], `${id}: ${error}`);
  }
  await assert.rejects(
    server.client.keyspace().transaction((tx) => tx.start(faulty, 'x')),
    /another keyspace/,
  );
});

check('a transaction is undone although its function has ended during its commit', async (shop) => {
  const order = shop.function('order', async (run) => {
    const sent = Promise.withResolvers<void>();
    const book = (tx: Transaction) => {
      tx.increment('seats');
      setImmediate(sent.resolve);
    };
    await Promise.race([run.transaction('book', book, { undo: (tx) => tx.increment('seats', -1) }), sent.promise]);
    throw new Error('too slow');
  });
  await order.start('1');
  await server.runUntilIdle(order);
  assert.deepEqual([(await order.status('1')).state, (await shop.get('seats')).text], ['failed', '0']);
});

check('children count once, and a cancellation aborts a step', async (shop) => {
  const [numbers, begun] = [[...Array(130).keys()], Promise.withResolvers<void>()];
  const undone: number[][] = [];
  const square = shop.function('square', async (run, number: number) => {
    if (number % 10 === 0) {
      await run.transaction('add', async (tx) => tx.put('sum', `${Number((await tx.get('sum')).text ?? 0) + number}`));
    }
    return number ** 2;
  });
  const parent = shop.function('all', async (run) => {
    const children = [];
    for (const number of numbers) children.push(await run.start(`n${number}`, square, number));
    const squares = await run.gather('squares', children);
    await run.step('note', () => squares, { undo: (step) => step.signal.aborted || undone.push(step.value) });
    await run.step('hang', ({ signal }) => {
      begun.resolve();
      return once(signal, 'abort');
    });
  });
  const { id } = await parent.start();
  await parent.worker().runUntilIdle();
  await square.worker().runUntilIdle({ concurrency: 16 });
  // The first renewal of this lease comes after the test's time limit, so it cannot bring the cancellation.
  const working = parent.worker().runUntilIdle({ leaseMs: HOUR_MS / 2 });
  await begun.promise;
  await parent.cancel(id);
  await assert.rejects(parent.result(id), RunCancelled);
  await working;
  assert.deepEqual([undone, (await shop.get('sum')).text], [[numbers.map((number) => number ** 2)], '780']);
});

check('simultaneous calls share a request, and fail alone', async (shop) => {
  const echo = shop.function('echo', (_: Run, number: number) => number);
  const [first, second] = await Promise.all([echo.start('1', 1), echo.start('2', 2)]);
  assert.deepEqual([first.id, second.id], ['1', '2']);
  assert.equal(first.receipt, second.receipt);
  await Promise.all([assert.rejects(echo.start('a~b', 0), { code: 'INVALID_ARGUMENT' }), echo.start('3', 3)]);
  const results = Promise.all(['3', '1', '2'].map((id) => echo.result(id)));
  await assert.rejects(echo.result('absent'), { code: 'KEY_NOT_FOUND' });
  await server.runUntilIdle(echo);
  assert.deepEqual(await results, [3, 1, 2]);
});
