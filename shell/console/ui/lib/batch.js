// Many reads in one request.
import { Problem, request } from './api.js';

const REQUESTS_MAX = 128;

/** @typedef {{status: number, headers?: Record<string, string>, json?: any, text?: string, base64?: string}} Part */

/** The response to each path. A failed read is a part with its status. @param {string[]} paths */
export async function getAll(paths) {
  /** @type {Part[]} */
  const parts = [];
  for (let at = 0; at < paths.length; at += REQUESTS_MAX) {
    const requests = paths.slice(at, at + REQUESTS_MAX).map((path) => ({ method: 'GET', path }));
    parts.push(...(await request('POST', '/v1/batch', { json: { requests } })).data.answers);
  }
  return parts;
}

/** @param {Part} part */
export const problemOf = (part) => new Problem({ status: part.status, ...part.json });

/** The body of a part. Throws if the read failed. @param {Part} part */
export function bodyOf(part) {
  if (part.status < 300) return part.json;
  throw problemOf(part);
}
