// The runs of durable functions as plain values, with their errors and JSON forms.

import { randomHex, toBytes } from './encoding.js';
import { invalid, QuorateError } from './errors.js';
import { checkOptions } from './options.js';
import type { Receipt } from './receipt.js';
import { duration } from './scope.js';

/** Beginning of the name of a function's stream of wakeups, and of its workers' group. */
export const QUEUE_PREFIX = '_runs.';
/** Most runs or operations of one request. */
export const RUNS_MAX = 1000;
/** Length at which a request gets no further item. Even with three bytes for a character, a node accepts it. */
const REQUEST_CHARACTERS_MAX = 2 * 2 ** 20;
/** Size of an input, a signal or a result. */
const VALUE_BYTES_MAX = 512 * 1024;
export const WAIT_MS_MAX = 100 * 365 * 24 * 3_600_000;

export type RunState = 'queued' | 'running' | 'waiting' | 'completed' | 'failed' | 'cancelled';

/** A function's handle, as far as a start needs it. */
export interface FunctionName<Input = unknown, Result = unknown> {
  readonly name: string;
  readonly keyspaceName: string;
  /** It exists only for the type checker. */
  readonly types?: { input: Input; result: Result };
}

export interface RunKey {
  /** The key for flow control and lists, such as a customer. */
  key?: string;
}

export interface NewRun<Input = unknown> extends RunKey {
  /** The default is a random ID. */
  id?: string;
  input?: Input;
}

export interface RunName {
  function: string;
  id: string;
}

/** The status of a run. Its times are in milliseconds since 1970. */
export interface RunStatus extends RunName {
  state: RunState | (string & {});
  key: string | undefined;
  /** The version of the code that began the run. */
  version: number | undefined;
  progress: unknown;
  error: string | undefined;
  failedStep: string | undefined;
  /** The step for which the run waits, and the end of that wait. */
  waitsFor: string | undefined;
  dueMs: number | undefined;
  cancelRequested: boolean;
  steps: number;
  children: number;
  childrenEnded: number;
  childrenFailed: number;
  parent: RunName | undefined;
  createdMs: number | undefined;
  endedMs: number | undefined;
  receipt: Receipt;
}

export interface RunStep {
  name: string;
  /** The step's place in the order of the records, from 0. */
  number: number;
  kind: 'step' | 'transaction' | 'undo' | 'sleep' | 'wait' | 'child' | 'gather' | (string & {});
  state: 'waiting' | 'completed' | 'failed' | 'timed_out' | 'cancelled' | (string & {});
  value: unknown;
  /** The error of the last failed attempt. */
  error: string | undefined;
  attempts: number;
  startedMs: number;
  endedMs: number | undefined;
  child: RunName | undefined;
}

export interface RunDetails {
  run: RunStatus;
  input: unknown;
  result: unknown;
  /** In the order of their records. */
  steps: RunStep[];
}

export interface RunChanged {
  /** False if the change was made before, or does not apply to the run's state. */
  changed: boolean;
  state: RunStatus['state'] | undefined;
  receipt: Receipt;
}

/** A function, with the number of its runs in each state. */
export interface FunctionInfo extends Record<RunState, number> {
  name: string;
  retentionS: number | undefined;
  /** Waiting runs whose time passed more than a minute ago. */
  overdue: number;
  /** Whether the numbers are lower bounds. The next call counts further. */
  partial: boolean;
}

/** The last attempt of a step has failed, or a gathered child has. A replay throws the same error. */
export class StepFailed extends Error {
  override readonly name: string = 'StepFailed';

  constructor(
    readonly step: string,
    message: string,
  ) {
    super(`step ${step}: ${message}`);
  }
}

/** A signal has not arrived in time. */
export class WaitTimeout extends StepFailed {
  override readonly name = 'WaitTimeout';
}

/** A step throws this error to fail without a further attempt. */
export class Reject extends Error {
  override readonly name = 'Reject';
}

/** The run is cancelled, or has failed before. Only its undo steps can still run. */
export class Cancelled extends Error {
  override readonly name = 'Cancelled';

  constructor() {
    super('the run was cancelled');
  }
}

/** The run has failed. `run.error` has the reason. */
export class RunFailed extends QuorateError {
  constructor(readonly run: RunStatus) {
    const detail = `run ${run.id} of ${run.function} has failed: ${run.error}`;
    const nextStep = 'mend the cause; resume the run if it has undone no step, or start a run with another ID';
    super({ code: 'RUN_FAILED', applied: 'applied', detail, nextStep });
  }
}

export class RunCancelled extends QuorateError {
  constructor(readonly run: RunStatus) {
    const detail = `run ${run.id} of ${run.function} was cancelled`;
    super({ code: 'RUN_CANCELLED', applied: 'applied', detail, nextStep: 'start a run with another ID' });
  }
}

/** Returns a value as JSON text. `undefined` becomes `null`. */
export function toJson(value: unknown, role: string, bytesMax = VALUE_BYTES_MAX): string {
  let text: string;
  try {
    text = JSON.stringify(value) ?? 'null';
  } catch (error) {
    throw invalid(`${role} is not JSON: ${Object(error).message}`, 'use null, numbers, strings, arrays and objects');
  }
  if (text.length * 3 <= bytesMax || toBytes(text).length <= bytesMax) return text;
  const detail = `${role} has ${toBytes(text).length} bytes, but the limit is ${bytesMax}`;
  throw invalid(detail, 'store it in a key, and pass the key');
}

export function fromJson<T>(text: string | null | undefined): T {
  return JSON.parse(text ?? 'null');
}

/** The nodes do not parse values. Text that is not JSON must not hide the run that it has failed. */
export function shown(text: string | null): unknown {
  try {
    return text === null ? undefined : JSON.parse(text);
  } catch {
    return text;
  }
}

/** Checks the time of a sleep, a timeout or a backoff. */
export function waitMs(name: string, ms: number): number {
  if (duration(name, ms) <= WAIT_MS_MAX) return Math.ceil(ms);
  throw invalid(`${name} is ${ms}, but the limit is 100 years`, 'pass a shorter time');
}

/** Returns the number of leading documents that fit into one request. A single document always does. */
export function fitting(documents: readonly string[]): number {
  let length = 0;
  const excess = documents.findIndex((each, at) => {
    length += each.length;
    return at === RUNS_MAX || length > REQUEST_CHARACTERS_MAX;
  });
  return excess < 0 ? documents.length : Math.max(1, excess);
}

/** Returns the name of a function, which must belong to the keyspace. */
export function functionName(target: FunctionName | string, keyspace?: string): string {
  if (typeof target === 'string') return target;
  if (target?.keyspaceName !== undefined && target.keyspaceName === (keyspace ?? target.keyspaceName))
    return target.name;
  throw invalid('the function is no handle, or is of another keyspace', "pass the result of this keyspace's function");
}

export function encodeRun(run: NewRun): object {
  checkOptions(run, ['id', 'input', 'key']);
  return { id: run.id ?? randomHex(16), input: toJson(run.input, 'the input'), key: run.key };
}

export interface WireStatus
  extends Pick<RunStatus, 'function' | 'id' | 'state' | 'steps' | 'children'>,
    Record<'key' | 'progress' | 'error' | 'failed_step' | 'waits_for', string | null>,
    Record<'version' | 'due_ms' | 'created_ms' | 'ended_ms', number | null> {
  cancel_requested: boolean;
  children_ended: number;
  children_failed: number;
  parent: RunName | null;
}

export interface WireStep extends Pick<RunStep, 'name' | 'number' | 'kind' | 'state' | 'attempts'> {
  value: string | null;
  error: string | null;
  started_ms: number;
  ended_ms: number | null;
  child: RunName | null;
}

export function decodeStatus(wire: WireStatus, receipt: Receipt): RunStatus {
  return {
    function: wire.function,
    id: wire.id,
    state: wire.state,
    key: wire.key ?? undefined,
    version: wire.version ?? undefined,
    progress: shown(wire.progress),
    error: wire.error ?? undefined,
    failedStep: wire.failed_step ?? undefined,
    waitsFor: wire.waits_for ?? undefined,
    dueMs: wire.due_ms ?? undefined,
    cancelRequested: wire.cancel_requested,
    steps: wire.steps,
    children: wire.children,
    childrenEnded: wire.children_ended,
    childrenFailed: wire.children_failed,
    parent: wire.parent ?? undefined,
    createdMs: wire.created_ms ?? undefined,
    endedMs: wire.ended_ms ?? undefined,
    receipt,
  };
}

export function decodeStep({ name, number, kind, state, attempts, ...wire }: WireStep): RunStep {
  const times = { startedMs: wire.started_ms, endedMs: wire.ended_ms ?? undefined };
  const [value, error, child] = [shown(wire.value), wire.error ?? undefined, wire.child ?? undefined];
  return { name, number, kind, state, value, error, attempts, ...times, child };
}
