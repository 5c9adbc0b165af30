// Reads a window of consecutive records. A response has only as many records as fit its size, and offsets have gaps.

/** @typedef {{records: any[], next: number}} Page */
/** @typedef {(from: number | string, max: number) => Promise<Page>} Fetch */

export const WINDOW = 12;

/**
 * Reads the records that a window still lacks.
 * @param {Fetch} fetch @param {{records: any[], next: number | string}} window @param {number} end
 * @returns {Promise<Page>}
 */
export async function filled(fetch, { records, next }, end) {
  if (typeof next === 'number' && (next >= end || records.length >= WINDOW)) return { records, next };
  const page = await fetch(next, WINDOW - records.length);
  const more = { records: [...records, ...page.records], next: page.next };
  return page.next === next ? more : filled(fetch, more, end);
}

/**
 * The start of the window that ends with the last record before `end`. A bisection crosses a gap of any length.
 * @param {Fetch} fetch @param {number} start The partition's first offset. @param {number} end
 */
export async function windowBefore(fetch, start, end) {
  // The last record is at `low` or later, and before `high`.
  let [low, high] = [start - 1, end];
  for (let at = end - 1; high - low > 1; at = low + Math.floor((high - low) / 2)) {
    const offset = (await fetch(at, 1)).records[0]?.offset ?? end;
    if (offset < end) low = offset;
    else high = at;
  }
  return Math.max(start, high - WINDOW);
}
