// The benchmark's functions with Restate. Arguments: the addresses of its admin API and of its ingress.
import { once } from 'node:events';
import { request } from 'node:http';
import { createServer } from 'node:http2';
import { text } from 'node:stream/consumers';
import { serve } from './callers.js';

// The library reads this variable when it is loaded. By default, it prints two lines for each run.
process.env.RESTATE_LOGGING = 'ERROR';
const restate = await import('@restatedev/restate-sdk');

const [admin, ingress] = process.argv.slice(2);
const NAMES = ['a', 'b', 'c'];

const workflow = (name, run) => restate.workflow({ name, handlers: { run } });
const one = workflow('one', (context, number) => context.run('a', () => number + 1));
const three = workflow('three', async (context, number) => {
  for (const name of NAMES) number = await context.run(name, () => number + 1);
  return number;
});
// Only an object's own state commits with a step. It outlives the run, unlike the state of a workflow.
const writes = restate.object({
  name: 'writes',
  handlers: {
    async run(context, number) {
      for (const name of NAMES) {
        context.set('counter', ((await context.get('counter')) ?? 0) + 1);
        number = await context.run(name, () => number + 1);
      }
      return number;
    },
    counter: (context) => context.get('counter'),
  },
});
const parent = workflow('parent', async (context, children) => {
  const start = (_, number) => context.workflowClient(one, `${context.key}-${number}`).run(number);
  const results = await restate.RestatePromise.all(Array.from({ length: children }, start));
  return results.reduce((sum, result) => sum + result, 0);
});

async function post(url, body) {
  const sent = request(`http://${url}`, { method: 'POST', headers: { 'content-type': 'application/json' } });
  const [response] = await once(sent.end(JSON.stringify(body)), 'response');
  const answer = await text(response);
  if (response.statusCode >= 300) throw new Error(`${url}: ${response.statusCode} ${answer}`);
  return JSON.parse(answer);
}

const server = createServer(restate.createEndpointHandler({ services: [one, three, writes, parent] }));
await once(server.listen(0, '127.0.0.1'), 'listening');
await post(`${admin}/deployments`, { uri: `http://127.0.0.1:${server.address().port}` });
await serve((name, id, number) =>
  post(name === 'counter' ? `${ingress}/writes/${id}/counter` : `${ingress}/${name}/${id}/run`, number),
);
process.exit();
