// A worker's results on their way to the server. A job's results arrive in their order.

import type { Job } from './job.js';
import { type Effect, JOBS_MAX, type JobResult } from './work.js';

export interface Parcel {
  job: Job;
  result: JobResult;
  resolve(effect: Effect): void;
  reject(error: unknown): void;
}

export class Outbox {
  #queued: Parcel[] = [];
  /** The jobs with a result in a request. A late renewal must not overtake the job's next result, nor follow it. */
  readonly #sent = new Set<Job>();

  /** The number of results without an answer. */
  get size(): number {
    return this.#queued.length + this.#sent.size;
  }

  add(job: Job, result: JobResult): Promise<Effect> {
    return new Promise((resolve, reject) => this.#queued.push({ job, result, resolve, reject }));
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
    }
    this.#queued = rest;
    return batch;
  }

  answer(batch: Parcel[], effects: Effect[]): void {
    for (const [at, parcel] of batch.entries()) {
      this.#sent.delete(parcel.job);
      parcel.resolve(effects[at] ?? 'fenced');
    }
  }

  /** Queues the results of a failed request again, unless the error is final. A job's token decides, not its lease. */
  fail(batch: Parcel[], error: unknown, isFinal: boolean): void {
    const again: Parcel[] = [];
    for (const parcel of batch) {
      this.#sent.delete(parcel.job);
      if (isFinal) parcel.reject(error);
      else again.push(parcel);
    }
    this.#queued = [...again, ...this.#queued];
  }
}
