// The types of runs, and the words and links that all their views share.
import { path } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { time } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { badge } from '../../lib/ui.js';
import { printable } from '../../lib/value.js';

/** @typedef {{function: string, id: string}} Name */
/** @typedef {Name & {keyspace: string}} Address */
/**
 * @typedef {Name & {state: string, key: string?, version: number?, progress: string?, error: string?,
 *   failed_step: string?, waits_for: string?, due_ms: number?, cancel_requested: boolean, steps: number,
 *   children: number, children_ended: number, children_failed: number, parent: Name?, created_ms: number?,
 *   ended_ms: number?}} Run
 */
/**
 * @typedef {{name: string, number: number, kind: string, state: string, value: string?, error: string?,
 *   attempts: number, started_ms: number, ended_ms: number?, child: Name?}} Step
 */

export const STATES = ['queued', 'running', 'waiting', 'failed', 'cancelled', 'completed'];

/** The tones of the states of runs and steps. @type {Record<string, string>} */
export const TONES = { running: 'info', waiting: 'info', completed: 'ok', failed: 'bad', timed_out: 'warn' };

/** @param {Run} run */
export const hasEnded = (run) => ['completed', 'failed', 'cancelled'].includes(run.state);

/** @param {{state: string}} item A run or a step. */
export const stateBadge = ({ state }) => badge(state.replace('_', ' '), TONES[state]);

/** @param {Run} run */
export const runBadges = (run) => [
  stateBadge(run),
  !hasEnded(run) && (run.cancel_requested || run.error !== null) && [' ', badge('stopping', 'warn')],
];

/** @param {Run} run */
export const waitText = ({ waits_for: step, due_ms: due }) =>
  step !== null && `${printable(step, Infinity)}${due === null ? '' : `, until ${time(due)}`}`;

/** The beginning of an error, for a table's cell. @param {string} error */
export const errorLine = (error) => printable(error.replace(/\s+/g, ' '), 80);

/** @param {string} keyspace @param {string} name */
export const functionUrl = (keyspace, name) => path`/v1/keyspaces/${keyspace}/functions/${name}`;

/** @param {string} keyspace @param {Name} run */
export const runLink = (keyspace, { function: name, id }, text = `${name} ${printable(id, Infinity)}`) =>
  h('a', { href: href('runs', { keyspace, function: name, id }) }, text);
