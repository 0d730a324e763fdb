/**
 * Cloudflare's documented limits, which neither local workerd nor node:sqlite enforces. The
 * simulators, NodeSql and the limited Worker (test/e2e/limits) all check them here, independently of
 * the product's own bookkeeping.
 */

export const depthMax = 16;
export const tooDeep = 'Subrequest depth limit exceeded.';

/** Subrequests of one invocation. */
export const plans = {
  free: { internal: 1_000, external: 50, together: 1_050 },
  paid: { internal: 10_000, external: 10_000, together: 10_000 },
} as const;

/** The errors for too many calls to the Internet, and to bindings. Only the first is documented. */
export const tooManyCalls = [
  'Too many subrequests by single Worker invocation.',
  'Too many API requests by single Worker invocation.',
] as const;

export type PlanName = keyof typeof plans;

/** One invocation: a request to a Worker, or the newest event of a Durable Object. */
export class InvocationMeter {
  /** 0 for an alarm or a client's request to the router. */
  readonly depth: number;
  readonly calls = { internal: 0, external: 0 };
  /** The object's connections, if all its calls count among them. */
  connections: ConnectionPool | undefined;
  private readonly plan: PlanName;

  constructor(depth: number, plan: PlanName = 'free') {
    this.depth = depth;
    this.plan = plan;
  }

  /** Counts a call. Returns the platform's error message if it refuses the call. */
  count(kind: 'internal' | 'external'): string | null {
    const { calls } = this;
    const limits = plans[this.plan];
    calls[kind] += 1;
    if (calls[kind] > limits[kind] || calls.internal + calls.external > limits.together)
      return 'Too many subrequests by single Worker invocation.';
    return this.depth >= depthMax ? tooDeep : null;
  }
}

const statementBytesMax = 100_000;
const parametersMax = 100;
const rowBytesMax = 2_000_000;
const encoder = new TextEncoder();

/**
 * Returns why a Durable Object would refuse the statement, or null. The values of an INSERT are
 * divided evenly among its rows, and each value must also fit by itself.
 */
export function sqlRefusal(query: string, bindings: readonly unknown[]): string | null {
  if (bindings.length > parametersMax) return `too many SQL variables: ${bindings.length}`;
  if (3 * query.length > statementBytesMax && bytesOf(query) > statementBytesMax)
    return `statement too long: ${bytesOf(query)} bytes`;
  let bound = 0;
  for (const value of bindings)
    bound += typeof value === 'string' ? 3 * value.length : bytesOf(value);
  if (bound <= rowBytesMax) return null;
  const largest = Math.max(...rowsOf(query, bindings.map(bytesOf)));
  return largest > rowBytesMax ? `string or blob too big: ${largest} bytes` : null;
}

/** The sizes of the rows that a statement writes, or of the single values of any other statement. */
function rowsOf(query: string, sizes: readonly number[]): readonly number[] {
  if (!/^\s*(INSERT|REPLACE|UPDATE)/i.test(query)) return sizes;
  const rows = 1 + (query.match(/\)\s*,\s*\(\s*\?/g)?.length ?? 0);
  const width = Math.ceil(sizes.length / rows);
  return Array.from({ length: rows }, (_, row) =>
    sizes.slice(row * width, (row + 1) * width).reduce((sum, size) => sum + size, 0),
  );
}

function bytesOf(value: unknown): number {
  if (typeof value === 'string') return encoder.encode(value).length;
  return value instanceof ArrayBuffer || ArrayBuffer.isView(value) ? value.byteLength : 8;
}

/** The six connections of an object or a request. Further calls wait, and an aborted call frees its place. */
export class ConnectionPool {
  /** The first six are open. */
  private readonly calls: (() => void)[] = [];

  run<T>(send: () => Promise<T>, signal?: AbortSignal | null): Promise<T> {
    const { calls } = this;
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const start = () => void send().then(resolve, reject).then(leave);
      const leave = () => {
        const at = calls.indexOf(start);
        if (at >= 0) calls.splice(at, 1);
        if (at >= 0 && at < 6) calls[5]?.();
      };
      signal?.addEventListener('abort', () => {
        reject(signal.reason);
        leave();
      });
      if (calls.push(start) <= 6) start();
    });
  }
}
