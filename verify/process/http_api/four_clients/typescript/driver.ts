// Carries out the scenarios' commands with the TypeScript client. Argument: the keyspace.

import { createInterface } from 'node:readline';
import { setTimeout } from 'node:timers/promises';
import {
  type Item,
  type KeyEvent,
  type Leadership,
  type Lock,
  type Mirror,
  QuorateError,
  type ReadOptions,
  type RangeOptions,
  type Transaction,
  tupleKey,
  txn,
  type Watch,
} from 'quorate';
import { clientFromEnv } from 'quorate/node';

type Texts = 'key' | 'value' | 'expected' | 'prefix' | 'by' | 'from' | 'to' | 'into' | 'stream' | 'group' | 'name';
type Command = Record<Texts | 'op' | 'until' | 'keyspace' | 'idempotency_key', string> &
  Record<'ttl_ms' | 'wait_ms' | 'amount' | 'count' | 'limit' | 'accounts' | 'timeout_ms', number> &
  Record<'fenced' | 'sync' | 'keep_ttl' | 'descending', boolean> &
  ReadOptions & { steps: Step[]; parts: { text: string; int?: string }[]; contract: Record<string, unknown> };
type Step = Record<'do' | 'key' | 'value' | 'prefix', string> & RangeOptions & { keys: string[]; by: number };

const client = clientFromEnv();
const keyspace = client.keyspace(process.argv[2]);
let lock: Lock;
let mirror: Mirror;
let events: AsyncGenerator<KeyEvent>;

const byKey = (items: Item[]) => Object.fromEntries(items.map(({ key, text }) => [key, text]));

async function* eventsOf(watch: Watch): AsyncGenerator<KeyEvent> {
  for await (const change of watch) yield* change.events;
}

const named = (name = keyspace.name) => client.keyspace(name);

async function move(tx: Transaction, from: string, to: string, amount: number): Promise<void> {
  const [source, target] = [await tx.get(from), await tx.get(to)];
  tx.put(from, String(BigInt(source.text ?? 0) - BigInt(amount)));
  tx.put(to, String(BigInt(target.text ?? 0) + BigInt(amount)));
}

async function successes(length: number, call: (number: number) => Promise<unknown>): Promise<number> {
  const endings = await Promise.allSettled(Array.from({ length }, (_, number) => call(number)));
  for (const ending of endings) if (ending.status === 'rejected') console.error(ending.reason.message);
  return endings.filter(({ status }) => status === 'fulfilled').length;
}

async function readsOf(tx: Transaction, steps: Step[]): Promise<unknown[]> {
  const reads = [];
  for (const step of steps) {
    const range = { start: step.start, end: step.end, limit: step.limit, descending: step.descending };
    if (step.do === 'get') reads.push((await tx.get(step.key)).text);
    else if (step.do === 'get_many') reads.push((await tx.getMany(step.keys)).map(({ text }) => text));
    else if (step.do === 'list') reads.push((await tx.list(step.prefix, range)).map(({ key, text }) => [key, text]));
    else if (step.do === 'put') tx.put(step.key, step.value);
    else if (step.do === 'delete') tx.delete(step.key);
    else if (step.do === 'increment') tx.increment(step.key, step.by);
    else throw new Error(`unknown step ${step.do}`);
  }
  return reads;
}

const operations: Record<string, (command: Command) => Promise<unknown>> = {
  async put({ keyspace, key, value, ttl_ms, keep_ttl, fenced }) {
    await (fenced ? lock.keyspace : named(keyspace)).put(key, value, { ttlMs: ttl_ms, keepTtl: keep_ttl });
  },
  puts: ({ keyspace, prefix, count }) => successes(count, (number) => named(keyspace).put(prefix + number, '1')),
  get: async ({ keyspace, key, read, timeout_ms }) =>
    (await named(keyspace).get(key, { read, timeoutMs: timeout_ms })).text,
  expiry: async ({ key }) => (await keyspace.expiry(key))?.getTime(),
  tuple: async ({ parts }) => tupleKey(...parts.map(({ text, int }) => (int ? BigInt(int) : text))),
  list: async ({ prefix, limit, descending }) =>
    (await keyspace.list(prefix, { limit, descending })).items.map(({ key }) => key),
  async create({ name, contract }) {
    await client.createKeyspace(name, contract);
  },
  async scan({ prefix }) {
    const items = [];
    for await (const item of keyspace.scan(prefix)) items.push(item);
    return byKey(items);
  },
  async increment({ key, by }) {
    return String((await keyspace.transact({ then: [txn.increment(key, BigInt(by))] })).results[0]?.number);
  },
  async swap({ key, expected, value }) {
    const branches = { when: [txn.holds(key, expected)], then: [txn.put(key, value)], otherwise: [txn.get(key)] };
    return (await keyspace.transact(branches)).results[0]?.item?.text;
  },
  transfer({ from, to, amount, idempotency_key: idempotencyKey }) {
    let runs = 0;
    return keyspace.transaction((tx) => move(tx, from, to, amount).then(() => ++runs), { idempotencyKey });
  },
  burst({ prefix, accounts, count }) {
    const account = (number: number) => prefix + (number % accounts);
    return successes(count, (n) => keyspace.transaction((tx) => move(tx, account(n), account(n + 1), 1)));
  },
  function({ steps }) {
    let runs = 0;
    return keyspace.transaction(async (tx) => ({ runs: ++runs, reads: await readsOf(tx, steps) }));
  },
  rewrite: ({ key, value }) =>
    keyspace.transaction((tx) => tx.get(key).then(() => tx.put(key, value, { keepTtl: true }))),
  total({ prefix, into }) {
    let runs = 0;
    return keyspace.transaction(async (tx) => {
      tx.put(into, String((await tx.list(prefix)).reduce((sum, { text }) => sum + BigInt(text), 0n)));
      return ++runs;
    });
  },
  async append({ stream, value }) {
    await keyspace.stream(stream).append(value);
  },
  async consume({ stream, group }) {
    const consumer = keyspace.consumer({ group, stream, member: 'driver' });
    const delivery = await consumer.poll({ waitMs: 0 });
    if (!delivery) return 0;
    const then = delivery.records.flatMap(({ text }) => [txn.increment(`seen/${text}`), txn.put(`last/${text}`, text)]);
    return (await consumer.transact(delivery, { then })).succeeded ? delivery.records.length : 0;
  },
  async consume_function({ stream, group }) {
    const consumer = keyspace.consumer({ group, stream, member: 'driver' });
    const delivery = await consumer.poll({ waitMs: 0 });
    if (!delivery) return 0;
    return keyspace.transaction((tx) => {
      for (const { text } of delivery.records) tx.increment(`seen/${text}`);
      tx.commitDelivery(consumer, delivery);
      return delivery.records.length;
    });
  },
  async lock({ name, ttl_ms, wait_ms }) {
    lock = await keyspace.lock(name, { ttlMs: ttl_ms, waitMs: wait_ms });
    return String(lock.token);
  },
  async campaign({ name, value, ttl_ms }) {
    lock = await keyspace.election(name).campaign(value, { ttlMs: ttl_ms });
    return String(lock.token);
  },
  async proclaim({ value }) {
    await (lock as Leadership).proclaim(value);
  },
  leader: async ({ name }) => (await keyspace.election(name).leader())?.text,
  async observe({ name, until }) {
    for await (const leader of keyspace.election(name).observe()) if (leader?.text === until) return;
  },
  lost: ({ wait_ms }) => setTimeout(wait_ms, false, { signal: lock.signal }).catch(() => true),
  release: () => lock.release(),
  async watch({ prefix }) {
    await events?.return(undefined);
    events = eventsOf(await keyspace.watch({ prefix, after: (await keyspace.list(prefix)).position }));
  },
  async watches({ prefix, count }) {
    const after = (await keyspace.list(prefix)).position;
    void successes(count, async () => eventsOf(await keyspace.watch({ prefix, after })).next());
  },
  async changes({ count }) {
    const seen: KeyEvent[] = [];
    while (seen.length < count) seen.push((await events.next()).value);
    return seen.map(({ key, text }) => [key, text]);
  },
  async mirror({ prefix }) {
    mirror?.close();
    mirror = await keyspace.mirror(prefix);
  },
  async mirrored({ sync }) {
    if (sync) await mirror.sync();
    return { staleness_ms: mirror.stalenessMs, items: byKey([...mirror]) };
  },
};

for await (const line of createInterface(process.stdin)) {
  const command: Command = JSON.parse(line);
  const operation = operations[command.op];
  if (!operation) throw new Error(`unknown operation ${command.op}`);
  try {
    console.log(JSON.stringify({ ok: (await operation(command)) ?? null }));
  } catch (error) {
    if (!(error instanceof QuorateError)) throw error;
    console.error(error.message);
    console.log(JSON.stringify({ error: error.code, applied: error.applied, next: error.problem.nextStep }));
  }
}
client.close();
