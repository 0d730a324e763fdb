/**
 * Determines the error codes that an operation can return, in addition to those that any request
 * can get.
 */
import { type ProblemCode, problems } from '../routing/problems.ts';
import type { Route } from '../routing/route.ts';
import { operationDocOf } from './operations.ts';

export const everywhere: readonly ProblemCode[] = [
  'bad-request',
  'unauthenticated',
  'permission-denied',
  'tenant-suspended',
  'tenant-not-found',
  'not-found',
  'method-not-allowed',
  'rate-limited',
  'internal-error',
  'no-leader',
  'leader-changed',
  'overloaded',
  'not-ready',
  'request-timeout',
];

/** The error codes of any route that accepts the given header or query parameter. */
const parameterProblems: Readonly<Record<string, readonly ProblemCode[]>> = {
  'if-match': ['precondition-failed'],
  'idempotency-key': ['idempotency-mismatch', 'resend-too-late'],
  'kv-fence': ['fenced-out'],
  consistency: ['too-stale'],
  at: ['future-revision', 'compacted', 'time-unknown'],
  key64: ['bad-key-encoding'],
  prefix: ['bad-key-encoding'],
};

const changesKeys = /^\/v1\/(kv|touch|increment|txn|revert|leases|locks|elections|compact)\b/;

/** `rows` are all routes with the same method and path. */
export function problemsOf(rows: readonly [Route, ...Route[]]): ProblemCode[] {
  const [{ method, path }] = rows;
  const own = rows.flatMap(({ query, headers = [], body, takesBytes }) => [
    ...[...headers, ...Object.keys(query)].flatMap((name) => parameterProblems[name] ?? []),
    ...(body || takesBytes ? (['unsupported-encoding'] as const) : []),
    ...(body ? (['txn-too-large'] as const) : []),
  ]);
  const isLockPath = /^\/v1\/(locks|elections)\/./.test(path);
  const all = new Set<ProblemCode>([
    ...(operationDocOf(rows[0]).problems ?? []),
    ...own.flatMap((code) =>
      isLockPath && code === 'precondition-failed'
        ? (['lock-lost', 'lock-blocked'] as const)
        : code,
    ),
    ...(isLockPath ? (['bad-key-encoding'] as const) : []),
    ...(method !== 'GET' && changesKeys.test(path)
      ? (['tenant-migrating', 'data-corrupt'] as const)
      : []),
    // Issuing a ticket is the only non-GET request that writes nothing.
    ...(method === 'GET' || path === '/v1/tickets' ? [] : (['commit-timeout'] as const)),
  ]);
  return [...all].sort((a, b) => problems[a].status - problems[b].status);
}
