// @ts-check
// Calculates each running response's tokens per second from the feed's lists of requests.

/** @typedef {{id: string, pieces: number, rate?: number}} Request */

/** The weight of the latest measurement in a rate. */
const smoothing = 0.4;

/**
 * Returns a function that adds the rates to each list of one connection. It takes the time at which the node sent the list, because a
 * browser that has stalled receives many lists at once.
 * @returns {(requests: Request[], time: string) => Request[]}
 */
export function rateMeter() {
  /** @type {Map<string, Request>} */
  let previous = new Map();
  let previousAt = 0;
  let isFirst = true;

  return (requests, time) => {
    const at = Date.parse(time);
    const seconds = (at - previousAt) / 1000;
    const rated = requests.map(r => ({ ...r, rate: rateOf(r, previous.get(r.id), seconds) }));

    // The first list may come from the node's cache, and be much older than its time says.
    if (!isFirst) previous = new Map(rated.map(r => [r.id, r]));
    previousAt = at;
    isFirst = false;
    return rated;
  };
}

/** @type {(request: Request, before: Request | undefined, seconds: number) => number} */
function rateOf(request, before, seconds) {
  if (!before || seconds <= 0) return before?.rate ?? 0;

  const latest = Math.max(0, request.pieces - before.pieces) / seconds;
  return before.rate ? before.rate + smoothing * (latest - before.rate) : latest;
}
