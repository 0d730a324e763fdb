/**
 * Limits V8's young generation. V8 lets it grow to 128 MB under load and keeps it, although a small one
 * costs a server no time: hardly any of its objects outlive a collection.
 */
import { PerformanceObserver } from 'node:perf_hooks';
import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8';

/**
 * The young generation grows by doubling, so it settles between half this size and this size,
 * unless it started larger.
 */
const bytesMax = 32 * 1024 * 1024;

/** V8 reads the size limit only at startup, but reads the growth factor at each collection. */
export function limitYoungGeneration(): void {
  const limit = () => {
    const { space_size: bytes = 0 } =
      getHeapSpaceStatistics().find(({ space_name: name }) => name === 'new_space') ?? {};
    setFlagsFromString(`--semi-space-growth-factor=${bytes < bytesMax ? 2 : 1}`);
  };
  new PerformanceObserver(limit).observe({ type: 'gc' });
}
