// The benchmark's functions with Quorate's TypeScript client. Arguments: the endpoints, and the most callers.
import { serve } from './callers.js';
import { clientFromEnv } from './quorate/dist/src/node.js';

const [endpoints, concurrency] = process.argv.slice(2);
const keyspace = clientFromEnv({ timeoutMs: 120_000 }, { QUORATE_ENDPOINTS: endpoints }).keyspace();
const NAMES = ['a', 'b', 'c'];

const functions = {
  one: keyspace.function('one', (run, number) => run.step('a', () => number + 1)),
  three: keyspace.function('three', async (run, number) => {
    for (const name of NAMES) number = await run.step(name, () => number + 1);
    return number;
  }),
  writes: keyspace.function('writes', async (run, number) => {
    for (const name of NAMES) {
      number = await run.transaction(name, (tx) => {
        tx.increment(`counter/${run.id}`, 1);
        return number + 1;
      });
    }
    return number;
  }),
  parent: keyspace.function('parent', async (run, children) => {
    const started = [];
    for (let number = 0; number < children; number++) started.push(await run.start(String(number), 'one', number));
    return (await run.gather('all', started)).reduce((sum, result) => sum + result, 0);
  }),
};
for (const each of Object.values(functions)) each.worker().run({ concurrency: Number(concurrency) });

await serve(async (name, id, number) => {
  if (name === 'counter') return Number((await keyspace.get(`counter/${id}`)).text);
  await functions[name].start(id, number);
  return functions[name].result(id);
});
process.exit();
