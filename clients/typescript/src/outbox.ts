// A worker's results on their way to the server. A job's results arrive in their order.

import type { QuorateError } from './errors.js';
import type { Job } from './job.js';
import { type Carried, type Effect, JOBS_MAX, type JobResult, type WireWork } from './work.js';

/** The server's limit on the transactions of one request. */
export const TRANSACTIONS_MAX = 128;

export interface Parcel {
  job: Job;
  result: JobResult;
  resolve(effect: Effect): void;
  reject(error: unknown): void;
}

export class Outbox {
  #queued: Parcel[] = [];
  /** The number of queued transactions. */
  #transactions = 0;
  /** The jobs with a result in a request. A late renewal must not overtake the job's next result, nor follow it. */
  readonly #sent = new Set<Job>();

  /** The number of results without an answer. */
  get size(): number {
    return this.#queued.length + this.#sent.size;
  }

  /** The number of results that wait for a request. */
  get unsent(): number {
    return this.#queued.length;
  }

  /** Whether the queued transactions and a further one fit into one request. */
  get fitsTransaction(): boolean {
    return this.#transactions < TRANSACTIONS_MAX;
  }

  add(job: Job, result: JobResult): Promise<Effect> {
    if (result.carried) this.#transactions++;
    return new Promise((resolve, reject) => this.#queued.push({ job, result, resolve, reject }));
  }

  /** Removes a transaction, unless it was sent. */
  withdraw(carried: Carried): void {
    const at = this.#queued.findIndex(({ result }) => result.carried === carried);
    if (at < 0) return;
    this.#queued.splice(at, 1);
    this.#transactions--;
    carried.isOpen = false;
  }

  /** Returns whether a request could carry a result now, or a result with this action. */
  has(action?: JobResult['action']): boolean {
    return this.#queued.some(({ job, result }) => !this.#sent.has(job) && (!action || result.action === action));
  }

  /** Returns the results for one request, which must end in `answer` or `fail`. */
  drain(): Parcel[] {
    const [batch, rest]: [Parcel[], Parcel[]] = [[], []];
    for (const parcel of this.#queued) {
      const fits = batch.length < JOBS_MAX && !this.#sent.has(parcel.job);
      (fits ? batch : rest).push(parcel);
      if (fits) this.#sent.add(parcel.job);
      if (fits && parcel.result.carried) this.#transactions--;
    }
    this.#queued = rest;
    return batch;
  }

  answer(batch: Parcel[], { results, transactions = [] }: WireWork): void {
    const [effects, outcomes] = [results.values(), transactions.values()];
    for (const { job, result, resolve } of batch) {
      this.#sent.delete(job);
      if (result.carried) {
        const outcome = outcomes.next().value;
        result.carried.answer = outcome?.answer;
        result.carried.isOpen = outcome?.problem?.applied !== 'not_applied';
      }
      resolve(result.carried ? 'applied' : (effects.next().value ?? 'fenced'));
    }
  }

  /**
   * Queues the results of a failed request again, unless the error is final. A job's token decides, not its lease. A
   * transaction returns to its handler.
   */
  fail(batch: Parcel[], error: QuorateError, isFinal: boolean): void {
    const again: Parcel[] = [];
    for (const parcel of batch) {
      this.#sent.delete(parcel.job);
      const { carried } = parcel.result;
      if (carried) carried.isOpen = error.applied !== 'not_applied';
      if (isFinal || carried) parcel.reject(error);
      else again.push(parcel);
    }
    this.#queued = [...again, ...this.#queued];
  }
}
