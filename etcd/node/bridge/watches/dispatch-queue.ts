/**
 * Dispatches messages to many streams in slices, yielding to the event loop in between. A client
 * whose write notifies a thousand streams then gets its response without waiting for all of them.
 */

/** The number of streams that are notified before yielding. */
const streamsPerSlice = 64;

interface Work {
  readonly streams: number;
  readonly dispatch: () => void;
}

const waiting: Work[] = [];
let isWorking = false;

/** Calls `dispatch` now or later, in FIFO order. */
export function enqueueDispatch(streams: number, dispatch: () => void): void {
  waiting.push({ streams, dispatch });
  if (!isWorking) runSlice();
}

function runSlice(): void {
  isWorking = true;
  for (let notified = 0; notified < streamsPerSlice;) {
    const next = waiting.shift();
    if (!next) break;
    notified += next.streams;
    next.dispatch();
  }
  setImmediate(() => {
    isWorking = false;
    if (waiting.length > 0) runSlice();
  });
}
