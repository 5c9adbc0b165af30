// Responses from a script in place of the network.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Client } from 'quorate';

export type Step = (signal: AbortSignal) => Response | Promise<Response>;

export const receipt = { delivered: 'linearizable', revision: 1, degraded: null };
export const ok =
  (body: object = { revision: 1 }, changes = {}): Step =>
  () =>
    Response.json(body, { headers: { 'quorate-receipt': JSON.stringify({ ...receipt, ...changes }) } });
export const refuse =
  (code: string, fields = {}): Step =>
  () =>
    Response.json({ code, applied: 'not_applied', detail: '', ...fields }, { status: 503 });
export const refuseFor =
  (reason: string, code: string): Step =>
  () =>
    Response.json({ code, applied: 'not_applied', detail: '' }, { status: 503, headers: { 'quorate-reason': reason } });
export const fail =
  (code: string): Step =>
  () =>
    Promise.reject(new TypeError('fetch failed', { cause: { code } }));
export const lose = fail('ECONNRESET');
export const hang: Step = (signal) => once(signal, 'abort').then(() => Promise.reject(signal.reason));

/** Returns a keyspace whose requests get these responses in turn. The last response repeats. */
export function scripted(...steps: Step[]) {
  const sent: { host: string; key: string | null }[] = [];
  const client = new Client('127.0.0.1:1,127.0.0.1:2,127.0.0.1:3', {
    timeoutMs: 60_000,
    fetch: async (url, { headers, signal }) => {
      const step = steps[sent.length] ?? steps.at(-1);
      sent.push({ host: new URL(url).host, key: new Headers(headers).get('idempotency-key') });
      assert.ok(step && signal);
      return step(signal);
    },
  });
  return { client, keyspace: client.keyspace(), sent };
}
