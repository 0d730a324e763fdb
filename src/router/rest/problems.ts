/**
 * Problem documents (RFC 9457) of /v1: each code with its status and whether a retry makes sense,
 * and the code that each error of the store becomes. No other file maps errors of /v1.
 */
import { type EtcdErrorName, etcdErrors } from '../../api/errors.ts';
import type { TenantProblem } from '../../control/tenants/errors.ts';
import { rateHeaders } from '../../group/rate.ts';

/** Whether the write of a refused request may have taken effect. */
type Outcome = 'not-applied' | 'unknown';

interface ProblemFacts {
  readonly status: number;
  readonly title: string;
  readonly retryable: boolean;
}

export const problems = {
  'bad-request': { status: 400, title: 'The request is not well formed', retryable: false },
  'bad-snapshot': {
    status: 400,
    title: 'This is no snapshot, or not all of one',
    retryable: false,
  },
  'bad-key-encoding': { status: 400, title: 'The key is not well encoded', retryable: false },
  'range-required': { status: 400, title: 'Say which keys are meant', retryable: false },
  'future-revision': { status: 400, title: 'That revision is yet to come', retryable: false },
  'reply-too-large': { status: 400, title: 'The answer would be too large', retryable: false },
  unauthenticated: { status: 401, title: 'A valid token is needed', retryable: false },
  'permission-denied': { status: 403, title: 'No role of the user allows it', retryable: false },
  'tenant-suspended': { status: 403, title: 'The tenant is suspended', retryable: false },
  'key-not-found': { status: 404, title: 'There is no such key', retryable: false },
  'lease-not-found': { status: 404, title: 'There is no such lease', retryable: false },
  'token-not-found': { status: 404, title: 'There is no such token', retryable: false },
  'backup-not-found': { status: 404, title: 'There is no such backup', retryable: false },
  'tenant-not-found': { status: 404, title: 'There is no such tenant', retryable: false },
  'not-found': { status: 404, title: 'There is nothing at this path', retryable: false },
  'method-not-allowed': { status: 405, title: 'Not with this method', retryable: false },
  'tenant-exists': { status: 409, title: 'There is, or was, such a tenant', retryable: false },
  'lease-exists': { status: 409, title: 'There is such a lease already', retryable: false },
  'lock-held': { status: 409, title: 'Somebody else holds it', retryable: true },
  'too-many-tokens': { status: 409, title: 'The tenant has too many tokens', retryable: false },
  compacted: { status: 410, title: 'That revision has been compacted', retryable: false },
  'time-unknown': { status: 410, title: 'Nobody knows the revision', retryable: false },
  'precondition-failed': { status: 412, title: 'The precondition does not hold', retryable: false },
  'fenced-out': { status: 412, title: 'The lock has moved on', retryable: false },
  'lock-lost': { status: 412, title: 'It is not yours any more', retryable: false },
  'value-too-large': { status: 413, title: 'The value is too large', retryable: false },
  'txn-too-large': { status: 413, title: 'The transaction is too large', retryable: false },
  'unsupported-encoding': {
    status: 415,
    title: 'Bodies are taken without a content encoding',
    retryable: false,
  },
  'rate-limited': { status: 429, title: 'Too many requests of this tenant', retryable: true },
  'idempotency-mismatch': { status: 422, title: 'The key was used otherwise', retryable: false },
  'data-corrupt': { status: 500, title: 'Members hold different data', retryable: false },
  'internal-error': { status: 500, title: 'This is a bug', retryable: false },
  'no-leader': { status: 503, title: 'The group has no leader at the moment', retryable: true },
  'leader-changed': { status: 503, title: 'The leader changed meanwhile', retryable: true },
  overloaded: { status: 503, title: 'Too much to do at the moment', retryable: true },
  'not-ready': { status: 503, title: 'The member cannot serve yet', retryable: true },
  'too-stale': { status: 503, title: 'The replica is not as new as asked', retryable: true },
  'request-timeout': { status: 504, title: 'The deadline has passed', retryable: true },
  'commit-timeout': { status: 504, title: 'Nobody knows whether it was applied', retryable: false },
  'space-quota': { status: 507, title: 'The space of this tenant is used up', retryable: false },
} as const satisfies Record<string, ProblemFacts>;

export type ProblemCode = keyof typeof problems;

const codeOf: Readonly<Record<EtcdErrorName, ProblemCode>> = {
  EmptyKey: 'bad-request',
  KeyNotFound: 'key-not-found',
  ValueProvided: 'bad-request',
  LeaseProvided: 'bad-request',
  TooManyOps: 'txn-too-large',
  DuplicateKey: 'bad-request',
  InvalidSortOption: 'bad-request',
  RequestTooLarge: 'value-too-large',
  Compacted: 'compacted',
  FutureRev: 'future-revision',
  LeaseNotFound: 'lease-not-found',
  LeaseExist: 'lease-exists',
  LeaseTTLTooLarge: 'bad-request',
  NoSpace: 'space-quota',
  Corrupt: 'data-corrupt',
  WrongDowngradeVersionFormat: 'bad-request',
  InvalidDowngradeTargetVersion: 'bad-request',
  DowngradeInProcess: 'bad-request',
  NoInflightDowngrade: 'bad-request',
  UnknownMethod: 'bad-request',
  TooManyRequests: 'overloaded',
  WritesRefused: 'overloaded',
  ReplyTooLarge: 'reply-too-large',
  TooManyChanges: 'txn-too-large',
  TooManyVisits: 'txn-too-large',
  TooMuchHistory: 'txn-too-large',
  TooMuchToRevert: 'txn-too-large',
  ChangedSince: 'precondition-failed',
  TooManyLeases: 'space-quota',
  AuthTooLarge: 'bad-request',
  IdempotencyMismatch: 'idempotency-mismatch',
  TooStale: 'too-stale',
  TimeUnknown: 'time-unknown',
  RootUserNotExist: 'bad-request',
  RootRoleNotExist: 'bad-request',
  UserAlreadyExist: 'bad-request',
  UserEmpty: 'unauthenticated',
  UserNotFound: 'bad-request',
  RoleAlreadyExist: 'bad-request',
  RoleNotFound: 'bad-request',
  RoleEmpty: 'bad-request',
  AuthFailed: 'unauthenticated',
  NoPasswordUser: 'unauthenticated',
  PermissionNotGiven: 'bad-request',
  PermissionDenied: 'permission-denied',
  RoleNotGranted: 'bad-request',
  PermissionNotGranted: 'bad-request',
  AuthNotEnabled: 'bad-request',
  InvalidAuthToken: 'unauthenticated',
  InvalidAuthMgmt: 'bad-request',
  TenantSuspended: 'tenant-suspended',
  RateLimited: 'rate-limited',
  TokenNotFound: 'token-not-found',
  TooManyTokens: 'too-many-tokens',
  TenantDeleted: 'tenant-not-found',
  NoLeader: 'no-leader',
  LeaderChanged: 'leader-changed',
  Stopped: 'not-ready',
  OutcomeUnknown: 'commit-timeout',
  Timeout: 'request-timeout',
  DeadlineExceeded: 'request-timeout',
  NotCapable: 'not-ready',
  MemberUnreachable: 'not-ready',
  LearnerNotReady: 'not-ready',
  Unhealthy: 'not-ready',
  BadMembership: 'bad-request',
  MemberExist: 'bad-request',
  PeerURLExist: 'bad-request',
  MemberNotEnoughStarted: 'bad-request',
  MemberBadURLs: 'bad-request',
  MemberNotFound: 'bad-request',
  MemberNotLearner: 'bad-request',
  TooManyLearners: 'bad-request',
  BadLeaderTransferee: 'bad-request',
};

export const codeOfTenantProblem: Readonly<Record<TenantProblem, ProblemCode>> = {
  invalid: 'bad-request',
  exists: 'tenant-exists',
  'not-found': 'tenant-not-found',
  'not-ready': 'not-ready',
};

export function problemOf(error: EtcdErrorName): ProblemCode {
  return codeOf[error];
}

const typeBase = 'https://quorate.dev/errors/';

/** An election usually ends within so many seconds. */
const retryAfterSeconds = '1';

export interface ProblemMore {
  readonly headers?: Readonly<Record<string, string>>;
  /** Fields of the document that only this code has. */
  readonly extras?: Readonly<Record<string, unknown>>;
  readonly outcome?: Outcome;
}

export function problem(code: ProblemCode, detail: string, more: ProblemMore = {}): Response {
  const { status, title, retryable } = problems[code];
  const outcome = more.outcome ?? 'not-applied';
  const document = {
    type: typeBase + code,
    title,
    status,
    code,
    detail,
    instance: `urn:uuid:${crypto.randomUUID()}`,
    retryable,
    outcome,
    ...more.extras,
  };
  const headers: Record<string, string> = {
    'cache-control': 'no-store, no-transform',
    'content-type': 'application/problem+json',
    ...more.headers,
  };
  if (status === 429) Object.assign(headers, rateHeaders);
  if (status === 503) headers['retry-after'] = retryAfterSeconds;
  if (status === 401) headers['www-authenticate'] = 'Bearer';
  return new Response(JSON.stringify(document), { status, headers });
}

export function methodNotAllowed(request: Request, allow: string): Response {
  const detail = `${request.method} is not offered here`;
  return problem('method-not-allowed', detail, { headers: { allow } });
}

/** Thrown wherever a request cannot go on: its answer is this problem. */
export class Refusal extends Error {
  override readonly name = 'Refusal';
  readonly code: ProblemCode;
  private readonly more: ProblemMore;

  constructor(code: ProblemCode, detail: string, more: ProblemMore = {}) {
    super(detail);
    this.code = code;
    this.more = more;
  }

  answer(): Response {
    return problem(this.code, this.message, this.more);
  }
}

export function isRefusal(error: unknown, code: ProblemCode): boolean {
  return error instanceof Refusal && error.code === code;
}

/** For an error of the store. */
export function storeRefusal(
  error: EtcdErrorName,
  outcomeUnknown: boolean,
  detail: string,
  headers: Readonly<Record<string, string>> = {},
  extras: Readonly<Record<string, unknown>> = {},
): Refusal {
  const text = etcdErrors[error].message;
  const full = detail === '' ? text : `${text} (${detail})`;
  // Whatever the error's name: if a write may have taken effect, the client has to know.
  return outcomeUnknown
    ? new Refusal('commit-timeout', full, { headers, outcome: 'unknown' })
    : new Refusal(codeOf[error], full, { headers, extras });
}
