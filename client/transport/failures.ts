/** Classifies a failed attempt: whether it may have taken effect, and whether a retry can help. */

import { type Failure, QuorateError } from '../errors.ts';
import { embeddedStore } from './embedded-store.ts';
import { matchesShape, parse } from './shape.ts';

/** Converts an error response, from Quorate or from a proxy, to a failure. */
export function refusal(
  base: string,
  response: Response,
  text: string,
  isWrite: boolean,
): AttemptFailure {
  const body = parse(text);
  const { status, headers, redirected, url } = response;
  const waitMs = Math.min(30, Number(headers.get('retry-after')) || 0) * 1_000;
  const target = redirected ? url : headers.get('location');
  // A browser hides the target of a redirect, and reports its status as 0.
  const address = target ? new URL(target, base).href.replace(apiPath, '$1') : 'another address';
  const hint =
    target || status === 0 ? `; it redirects to ${address}, so use that URL instead` : '';
  if (!response.ok && matchesShape(body, problemShape)) {
    const { code, detail, retryable, outcome, ...details } = body as Problem;
    // The client sets the header itself, so its users need the name of the option instead.
    const reason = detail.replace(' in the header Authorization: Bearer', '');
    const message = `${code}: ${reason}${advice[code] ?? ''}${hint}`;
    return { code, message, status, waitMs, retryable, outcome, details };
  }
  // `wrangler dev` responds for a service binding whose Worker it cannot find.
  if (/^Worker ".*" not found/.test(text)) return { code: 'not-quorate', message: text, status };
  // Cloudflare's edge replaces the body of a 504, which would have reported whether a write was
  // applied.
  if (status === 504) {
    const code = isWrite ? 'commit-timeout' : 'request-timeout';
    const suffix = isWrite ? `, so the write may have taken effect${advice[code]}` : '';
    const message = `${code}: ${base} returned 504${suffix}`;
    return { code, message, status, waitMs, retryable: !isWrite, outcome: outcomeOf(isWrite) };
  }
  // The response came from a proxy. Most 4xx statuses, and a redirect to the API's new address, mean that
  // the request was not forwarded. A redirect elsewhere may lead to an error page. A proxy may retry by itself,
  // so a 429 or any 5xx, even Cloudflare's 521 (connection refused), may follow a delivered request.
  const isKnown =
    status > 300 &&
    status < 499 &&
    status !== 303 &&
    status !== 408 &&
    status !== 429 &&
    (!target || target.replace(/\/t\/[^/]+/, '').includes('/v1/'));
  const retryable = status === 429 || status >= 500;
  const ifDown = isWrite ? '; the write may have taken effect' : '';
  const ifRefused = `; check the URL${status === 401 || status === 403 ? ' and your credentials' : ''}`;
  const suffix = hint || (retryable ? ifDown : ifRefused);
  return {
    code: 'not-quorate',
    message: `${base} returned ${status}, but not a Quorate response${suffix}`,
    status,
    waitMs,
    retryable,
    outcome: outcomeOf(isWrite && !isKnown),
  };
}

/** Returns the failure for an attempt that received no response. */
export function noReply(
  base: string,
  error: unknown,
  hasTimedOut: boolean,
  isWrite: boolean,
): Failure {
  if (error instanceof QuorateError) return error;
  const cause: SystemError = (error as Error)?.cause || error || {};
  const { code = '', message = String(cause) } = cause;
  const { port, origin } = new URL(base);
  const isBlocked =
    message === 'bad port' || (pageLocation() && !hasTimedOut && blockedPorts.test(port));
  const isUnknown = isWrite && !isBlocked && !isUnsent(cause) && !isCallLimit(error);
  const reason = isBlocked
    ? `fetch blocks port ${port}, so run the service on another port`
    : message || code;
  // A browser does not reveal whether CORS was the reason.
  const page = pageLocation()?.origin;
  const mayBeCors = page && page !== origin && !hasTimedOut && !isBlocked;
  const cors = mayBeCors ? `; if the service is up, add ${page} to its QUORATE_CORS_ORIGINS` : '';
  const hint = cors + (isUnknown ? '; the write may have taken effect' : '');
  return (
    interruption(error) ?? {
      code: hasTimedOut ? 'no-answer' : 'unreachable',
      message: `${base} ${hasTimedOut ? 'did not respond in time' : `cannot be reached: ${reason}`}${hint}`,
      // These errors mean that the URL is wrong, so a retry would not help.
      retryable: code !== 'ENOTFOUND' && !isBlocked,
      outcome: outcomeOf(isUnknown),
      cause: error,
    }
  );
}

export interface AttemptFailure extends Failure {
  /** From the response's Retry-After header. */
  readonly waitMs?: number;
  /** Another call of the same batch reports this failure to the circuit breaker. */
  readonly isEcho?: boolean;
}

/** A full tenant is not an outage, because it still reads and deletes. */
export const isFull = ({ code }: Pick<Failure, 'code'>) => code === 'space-quota';

/** Whether the tenant's first request is still creating it. The call has had no effect. */
export const isCreating = (error: unknown): boolean =>
  Object(error).details?.creating && Object(error).retryable;

/** Whether a failure counts against the service. */
export function isOutage({ status = 0, code, details }: Failure): boolean {
  return (
    (status === 0 || status === 429 || status >= 500) && !isFull({ code }) && !details?.creating
  );
}

const tooManyCalls = /(^|Error: )Too many (subrequests|API requests)/;

/** With `remote`, the service has reached the limit, perhaps after a write. */
const isCallLimit = (error: unknown) =>
  !Object(error).remote && tooManyCalls.test(Object(error).message);

/**
 * Whether the calling request has used up Cloudflare's subrequests, which says nothing about the
 * service. An embedded store runs in that request too.
 */
export function isOutOfSubrequests({ status, cause, message }: Failure, binding: unknown): boolean {
  if (!status) return isCallLimit(cause);
  return tooManyCalls.test(message) && !!embeddedStore(binding);
}

/** Whether another node might serve the request. The tenant's rate limit and quota apply at every node. */
export function isNodeFailure({ status = 0, code, retryable }: Failure): boolean {
  if (status === 0) return code === 'unreachable' || code === 'no-answer';
  return status >= 500 && !isFull({ code }) && (retryable === true || code === 'commit-timeout');
}

export const outcomeOf = (isUnknown: boolean) => (isUnknown ? 'unknown' : 'not-applied');

/** Returns undefined outside a browser. Deno declares `location` too. */
export const pageLocation = () =>
  'Deno' in globalThis ? undefined : (globalThis as { location?: { origin?: string } }).location;

/** Spreading is not enough, because an error's `message` and `cause` are not enumerable. */
export function amended(failure: Failure, changes: Partial<Failure>): Failure {
  return { ...failure, message: failure.message, cause: failure.cause, ...changes };
}

/**
 * Next.js and React throw from `fetch` or `cookies()` to interrupt rendering, before anything is
 * sent. Returns the failure for such an error, which is never retried.
 */
export function interruption(cause: unknown): Failure | undefined {
  const { digest, $$typeof, code, message } = Object(cause);
  return digest || $$typeof || /^NEXT_/.test(code)
    ? { code: 'aborted', message, cause }
    : undefined;
}

/** Throws a framework's own error instead, unless that would hide an unknown outcome. */
export function errorOf(failure: Failure): QuorateError {
  if (failure.outcome !== 'unknown' && interruption(failure.cause)) throw failure.cause;
  return new QuorateError(failure);
}

interface Problem {
  readonly code: string;
  readonly detail: string;
  readonly retryable: boolean;
  readonly outcome: 'not-applied' | 'unknown';
}

/** The end of a URL, from `/v1/`. It skips a tenant's name, which may be v1 too. */
const apiPath = /(\/t\/[^/]+)?\/v1\/.*/;

const problemShape = { code: 'string', detail: 'string', outcome: 'string' };

/** Advice for the errors whose message from the service gives none. */
const advice: Readonly<Record<string, string>> = {
  unauthenticated: '; pass it as `token`',
  'commit-timeout': '; check whether the write took effect before you repeat it',
};

interface SystemError {
  readonly code?: string;
  readonly message?: string;
  readonly syscall?: string;
  /** The error of each address, if the host has several. */
  readonly errors?: readonly SystemError[];
}

/** Whether name resolution, connecting or the TLS handshake failed, so that nothing was sent. */
function isUnsent({ code, syscall, message, errors }: SystemError): boolean {
  if (errors?.length) return errors.every(isUnsent);
  return unsentCodes.test(`${code} ${syscall}`) || unsentMessages.test(`${message}`);
}

const unsentCodes =
  /ECONNREFUSED|ConnectionRefused|EAI_|ENOTFOUND|CONNECT_TIMEOUT|CERT|UNABLE_TO_VERIFY|WRONG_VERSION|HANDSHAKE| (connect|getaddrinfo)$/;
/** From Deno, Node, Bun and Workers, in that order. Each has a space, which no URL in a message has. */
const unsentMessages =
  /error \(Connect\)|before secure TLS|TLS handshake failed|within global scope/;

/**
 * The "bad ports" of the Fetch Standard. A browser does not reveal that the port is why a call
 * failed.
 */
const blockedPorts =
  /^([0179]|1[13579]|2[01235]|37|4[23]|53|69|7[79]|87|95|10[1-49]|11[013579]|123|13[579]|143|161|179|389|427|465|51[2-5]|526|53[0-2]|54[08]|55[46]|563|587|601|636|989|99[035]|1719|172[03]|2049|3659|4045|4190|506[01]|6000|6566|666[5-9]|6679|6697|10080)$/;
