/**
 * The grants with which an application limits a caller of `tenantServiceAt` (src/router/auth/README.md#grants). A grant
 * becomes an identity like a JWT's, which the members enforce.
 */
import * as v from 'valibot';
import { dateMs } from '../../common/runtime/clock.ts';
import { dayMs } from '../../common/util/parse-time.ts';
import { anonymous, type Credentials } from '../../group/credentials.ts';
import { parseDuration } from '../../group/deadline.ts';
import type { Grant } from '../env.ts';
import { asIdentity } from './credentials.ts';
import {
  describeIssue,
  identityBytesMax,
  identityOf,
  shortString,
  tenantGrant,
  tenantScopes,
} from './jwt-claims.ts';

const ttlDefaultMs = 300_000;
/** Members accept the identity for this much longer, so that a call in progress can finish or leave a lock's queue. */
const graceMs = 30_000;

const grantSchema = v.pipe(
  v.strictObject({
    scope: v.exactOptional(tenantGrant.entries.scope),
    prefixes: tenantGrant.entries.prefixes,
    user: v.optional(shortString),
    history: v.exactOptional(v.boolean()),
    ttl: v.optional(
      v.pipe(
        v.string(),
        v.transform(parseDuration),
        v.check((ms) => ms >= 1_000 && ms <= dayMs, 'must be a duration from "1s" to "1d"'),
      ),
    ),
  }),
  // A promise that was not awaited must not leave the caller with the service's whole grant.
  v.check((grant) => Object.keys(grant).length > 0, 'it is empty, or a promise'),
);

const invalid = (reason: string) => new TypeError(`invalid grant: ${reason}`);

/** Returns what both grants allow. Its `prefixes` are empty if they have no key in common. Throws TypeError. */
export function narrowGrant(outer: Grant | undefined, given: unknown): Grant {
  // A lookup of the user's role may have failed.
  if (given === undefined)
    throw invalid(
      'it is undefined; refuse the request if the user has no grant, or omit the argument',
    );
  const parsed = v.safeParse(grantSchema, given);
  if (!parsed.success) throw invalid(describeIssue(parsed.issues[0]));
  const { scope = outer?.scope, prefixes, user = outer?.user, history, ttl } = parsed.output;
  if (scope === undefined) throw invalid('scope: missing');
  if (scope === 'admin' && prefixes)
    throw invalid('prefixes: not allowed with the scope admin, which has access to all keys');
  const lower = tenantScopes.find((each) => each === scope || each === outer?.scope) ?? scope;
  if (lower === 'admin' && history === false)
    throw invalid('history: cannot be false with the scope admin, which can take a snapshot');
  return {
    scope: lower,
    prefixes: commonPrefixes(outer?.prefixes, prefixes),
    user,
    history: (history ?? outer?.history ?? false) && (!outer || showsHistory(outer)),
    ttlMs: Math.min(ttl ?? outer?.ttlMs ?? ttlDefaultMs, outer?.ttlMs ?? Infinity),
  };
}

const showsHistory = ({ scope, history }: Grant) => history || scope === 'admin';

function commonPrefixes(a: Grant['prefixes'], b: Grant['prefixes']): Grant['prefixes'] {
  if (!a || !b) return a ?? b;
  const covers = (list: readonly string[], prefix: string) =>
    list.some((each) => prefix.startsWith(each));
  return [...new Set([...a, ...b])].filter((prefix) => covers(a, prefix) && covers(b, prefix));
}

/** The grant's lifetime starts now. Returns null if it covers no key. Throws TypeError. */
export function grantCredentials(grant: Grant): Credentials | null {
  // An identity without prefixes would cover all keys.
  if (grant.prefixes?.length === 0) return null;
  const untilMs = Math.floor(dateMs() + grant.ttlMs);
  const identity = identityOf(grant.user ?? 'anonymous', grant, untilMs + graceMs);
  if (identity === null) throw invalid(`its user and prefixes exceed ${identityBytesMax} bytes`);
  const hidesHistory = !showsHistory(grant);
  return { ...anonymous, ...asIdentity(identity), untilMs, grantEndsMs: untilMs, hidesHistory };
}
