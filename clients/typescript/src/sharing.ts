// Lets the calls of one turn of the event loop share a request, which must be safe to repeat.

import { QuorateError } from './errors.js';

/** Most calls of one request. The end of one run lets all the waits of its request ask again. */
const CALLS_MAX = 100;
/** Longest document that shares a request, which then stays below 2 MiB in UTF-8. */
const DOCUMENT_CHARACTERS_MAX = 6 * 1024;

/** Runs a step after the continuations of all settled promises, so that they share a request. */
export const soon: (step: () => void) => unknown = Object(globalThis).setImmediate ?? setTimeout;

export class Sharing<T> {
  #open: { documents: string[]; response: Promise<T> } | undefined;

  constructor(private readonly send: (documents: readonly string[]) => Promise<T>) {}

  /** Returns the response, and the place of the document in its request. */
  async ask(document: string): Promise<[T, number]> {
    if (document.length <= DOCUMENT_CHARACTERS_MAX) {
      const { documents, response } = this.#batch();
      const place = documents.push(document) - 1;
      try {
        return [await response, place];
      } catch (error) {
        // The mistake of one call must not fail the other calls.
        const isRefused = error instanceof QuorateError && error.code === 'INVALID_ARGUMENT';
        if (!isRefused || error.applied !== 'not_applied' || documents.length === 1) throw error;
      }
    }
    return [await this.send([document]), 0];
  }

  #batch() {
    if (this.#open && this.#open.documents.length < CALLS_MAX) return this.#open;
    const documents: string[] = [];
    const response = new Promise<void>((resolve) => soon(resolve)).then(() => {
      if (this.#open?.documents === documents) this.#open = undefined;
      return this.send(documents);
    });
    this.#open = { documents, response };
    return this.#open;
  }
}
