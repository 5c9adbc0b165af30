// Socket.IO's Redis adapter: one server with one socket at each node. The adapter counts the servers with PUBSUB NUMSUB.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createAdapter } from '@socket.io/redis-adapter';
import Redis from 'ioredis';
import { Server } from 'socket.io';
import { io } from 'socket.io-client';

const WAIT_MS = 60_000;

async function start(url, number) {
  const [publisher, subscriber] = [new Redis(url), new Redis(url)];
  const http = createServer().listen(0, '127.0.0.1');
  await Promise.all([once(http, 'listening'), once(subscriber, 'ready')]);
  const server = new Server(http, { adapter: createAdapter(publisher, subscriber, { requestsTimeout: WAIT_MS }) });
  server.on('number', (answer) => answer(number));
  const socket = io(`http://127.0.0.1:${http.address().port}`).on('number', (answer) => answer(number));
  // The reply to PING follows those to the adapter's subscriptions.
  await Promise.all([once(socket, 'connect'), subscriber.ping()]);
  return { server, socket, subscriber };
}

const all = await Promise.all(process.env.REDIS_URLS.split(' ').map(start));
const ids = (sockets) => sockets.map(({ id }) => id).sort();
for (const [number, { server }] of all.entries()) {
  assert.deepEqual(ids(await server.fetchSockets()), ids(all.map(({ socket }) => socket)));
  assert.deepEqual((await server.timeout(WAIT_MS).emitWithAck('number')).sort(), [0, 1, 2]);
  assert.deepEqual([number, ...(await server.serverSideEmitWithAck('number'))].sort(), [0, 1, 2]);
}
await all[2].subscriber.unsubscribe('socket.io-request#/#');
assert.equal((await all[0].server.fetchSockets()).length, 2);
console.log('Socket.IO: sockets of all servers, acknowledged broadcasts, questions between servers');
process.exit(0);
