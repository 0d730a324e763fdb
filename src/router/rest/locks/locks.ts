/**
 * /v1/locks, and the operations that /v1/elections shares with it: acquire, renew, release and
 * read. The fencing token is the create revision of the holder's key. Tokens only increase, so any
 * store that compares them can reject an earlier holder, as `KV-Fence` does.
 */

import * as v from 'valibot';
import type { KeyValue } from '../../../common/gen/mvcc_pb.js';
import { LeaseTimeToLiveResponseSchema, RangeResponseSchema } from '../../../common/gen/rpc_pb.js';
import { steadyMs } from '../../../common/runtime/clock.ts';
import { startDeadline } from '../../../group/deadline.ts';
import { prepareRange, prepareRead } from '../../../group/prepare.ts';
import { percentDecode, utf8Text } from '../../http/query.ts';
import { type Caller, RequestFailed, WaitOver } from '../../locks/caller.ts';
import { firstOf, prefixOf } from '../../locks/keys.ts';
import { leaseIdFor } from '../../locks/kind.ts';
import { acquire, keepAlive, leave, type QueueEntry, tryAcquire } from '../../locks/queue.ts';
import { withOwnLease } from '../../locks/session.ts';
import {
  addRevision,
  type Call,
  type GroupResponse,
  json,
  safeNumber,
  sendRequest,
} from '../../routing/call.ts';
import { secondsOf } from '../../routing/params.ts';
import { matches, readCondition } from '../../routing/preconditions.ts';
import { Refusal, storeRefusal } from '../../routing/problems.ts';
import { requestObject } from '../../routing/request-object.ts';
import { grantBody, ttlField } from '../leases.ts';
import { blockedText, blockerOf } from './blockers.ts';
import { preferredLease } from './preferences.ts';

/** The JSON field that contains the value of the holder's key. */
export type ValueName = 'owner' | 'value';

const ttlSeconds = 60;
const waitMaxSeconds = 60;
const valueMax = 65_536;
/** The largest Retry-After: a holder may release the lock long before its lease ends. */
const retryMaxSeconds = 5;
const encoder = new TextEncoder();

const waitField = v.pipe(
  v.union([v.number(), v.string()]),
  v.transform(secondsOf),
  v.check(
    (seconds) => seconds >= 0 && seconds <= waitMaxSeconds,
    `must be a number of seconds up to ${waitMaxSeconds}, or a duration such as "30s"`,
  ),
);
export const valueField = v.pipe(v.string(), v.maxLength(valueMax));
const common = {
  ttl: v.optional(ttlField, ttlSeconds),
  wait: v.optional(waitField, 0),
  lease: grantBody.entries.id,
  queue: v.optional(v.boolean(), false),
};
const optionalValue = v.optional(valueField, '');

export const lockBody = v.optional(requestObject({ ...common, owner: optionalValue }), {});
export const campaignBody = v.optional(requestObject({ ...common, value: optionalValue }), {});

/** `value` is stored in the holder's key. */
export interface AcquireOptions {
  readonly ttl: number;
  readonly wait: number;
  readonly value: string;
}

/** Decodes a lock's name from the raw path. Throws Refusal. */
export function lockName(text: string): Uint8Array {
  const name = percentDecode(text, false);
  if (name === null)
    throw new Refusal(
      'bad-key-encoding',
      'invalid percent-encoding in the name; write a literal % as %25',
    );
  if (name.length === 0) throw new Refusal('not-found', 'specify the name of a lock or election');
  return name;
}

export function callerOf(call: Call, waitSeconds: number): Caller {
  const { env, tenant, credentials, request, keepBatch: keepGoing } = call;
  const untilMs = steadyMs() + waitSeconds * 1_000;
  return { env, tenant, credentials, signal: request.signal ?? undefined, untilMs, keepGoing };
}

/**
 * Acquires a lock. Returns 409 `lock-held` if another client still holds it after `wait` seconds.
 */
export async function acquireLock(
  call: Call,
  name: Uint8Array,
  valueName: ValueName,
  { ttl, wait, value }: AcquireOptions,
): Promise<Response> {
  if (wait === 0) {
    // A read detects that the lock is held, so a rejected client writes nothing.
    const holder = await readHolder(call, name);
    if (holder.kv !== null) throw await heldRefusal(call, holder, valueName);
  }
  const caller = callerOf(call, wait);
  const prefix = prefixOf(name);
  const acquireWith = async (lease: bigint, seconds: number) => {
    const request = { prefix, lease, value: encoder.encode(value) };
    const entry = wait === 0 ? await tryAcquire(caller, request) : await acquire(caller, request);
    if (entry === null) throw new WaitOver('late');
    return acquiredResponse(call, entry, seconds);
  };
  try {
    const lease = leaseIdFor(valueName === 'owner' ? 'lock' : 'election');
    return await withOwnLease(caller, ttl, acquireWith, lease);
  } catch (error) {
    if (!(error instanceof WaitOver && error.why === 'late')) throwAsRefusal(error);
    // The client may have waited for a long time, so this read gets a new deadline.
    const again = { ...call, deadline: startDeadline(null, steadyMs()) };
    throw await heldRefusal(again, await readHolder(again, name), valueName);
  }
}

function acquiredResponse(
  { tenant }: Call,
  { createRevision, lease, header }: QueueEntry,
  seconds: number,
): Response {
  const token = safeNumber(createRevision);
  const headers = {
    'cache-control': 'no-store, no-transform',
    etag: `"${token}"`,
  };
  addRevision(headers, tenant, header.revision);
  return json({ token, lease: String(lease), expires_in: seconds }, headers);
}

/** Throws the refusal for an error that was thrown while the client waited. */
export function throwAsRefusal(error: unknown): never {
  if (error instanceof RequestFailed)
    throw storeRefusal(error.error, error.outcomeUnknown, error.message);
  if (!(error instanceof WaitOver)) throw error;
  // The group did not respond, so the lock may still be held.
  if (error.why !== 'lost') throw storeRefusal('Timeout', false, 'no member responded in time');
  throw lockLost('the lease expired while the request was waiting', {});
}

/** Resets the lease's TTL. Returns 412 `lock-lost` if the caller does not hold the lock. */
export async function renew(call: Call, name: Uint8Array): Promise<Response> {
  const { kv, headers } = await requireHolder(call, name);
  const caller = { ...callerOf(call, 0), untilMs: call.deadline.atMs };
  const seconds = await keepAlive(caller, kv.lease).catch(throwAsRefusal);
  if (seconds === 0) throw lockLost('the lease has expired or been revoked', headers);
  const token = safeNumber(kv.createRevision);
  return json({ token, lease: String(kv.lease), expires_in: seconds }, headers);
}

export async function release(call: Call, name: Uint8Array): Promise<Response> {
  const { kv, headers } = await requireHolder(call, name);
  const left = await leave(callerOf(call, 0), kv).catch(throwAsRefusal);
  if (!left.wasThere) throw lockLost('it has just expired or been released', headers);
  const revision = safeNumber(left.header.revision);
  return json({ revision }, { ...headers, 'kv-revision': String(revision) });
}

/** Returns `{held: false}`, or the holder's token, its value and the remaining TTL of its lease. */
export async function readLock(
  call: Call,
  name: Uint8Array,
  valueName: ValueName,
): Promise<Response> {
  const { kv, blocker, headers } = await readHolder(call, name);
  if (kv === null) return json({ held: false }, headers);
  const described = await describe(call, kv, blocker, valueName);
  return json({ held: true, ...described }, headers);
}

interface Holder extends Pick<GroupResponse<unknown>, 'headers'> {
  readonly kv: KeyValue | null;
  /** Names `kv` if it is an ordinary key. */
  readonly blocker: ReturnType<typeof blockerOf>;
}

export async function readHolder(call: Call, name: Uint8Array): Promise<Holder> {
  const data = await sendRequest(call, prepareRange(firstOf(prefixOf(name))), RangeResponseSchema);
  const [kv = null] = data.message.kvs;
  return { kv, blocker: kv && blockerOf(name, kv), headers: data.headers };
}

/** Returns the holder if its token is in If-Match, and otherwise throws Refusal. */
export async function requireHolder(
  call: Call,
  name: Uint8Array,
): Promise<Holder & { readonly kv: KeyValue }> {
  const tokens = readCondition(call.request, 'if-match');
  if (tokens === null || tokens === '*') {
    throw new Refusal('bad-request', 'If-Match must contain the token in quotes, such as "42"');
  }
  const { kv, blocker, headers } = await readHolder({ ...call, isVital: true }, name);
  if (kv === null || !matches(tokens, kv.createRevision)) {
    throw lockLost('the token in If-Match does not belong to the current holder', headers);
  }
  if (blocker) {
    const detail = blockedText(blocker.key, kv.lease !== 0n);
    throw new Refusal('lock-blocked', detail, { headers, extras: { blocked_by: blocker } });
  }
  // Tokens repeat after a tenant is emptied or created again.
  if ((preferredLease(call.request) ?? kv.lease) !== kv.lease)
    throw lockLost('the current holder has another lease', headers);
  return { kv, blocker, headers };
}

export function lockLost(detail: string, headers: Readonly<Record<string, string>>): Refusal {
  return new Refusal('lock-lost', detail, { headers });
}

export async function heldRefusal(
  call: Call,
  { kv, blocker, headers }: Holder,
  valueName: ValueName,
  extras: object = {},
): Promise<Refusal> {
  const holding = kv === null ? null : await describe(call, kv, blocker, valueName);
  const left = holding?.expires_in ?? 1;
  const retryAfter = String(Math.min(retryMaxSeconds, Math.max(1, left)));
  const detail = blocker
    ? blockedText(blocker.key, kv?.lease !== 0n)
    : 'another client holds the lock; retry later, or increase `wait`';
  return new Refusal('lock-held', detail, {
    headers: { ...headers, 'retry-after': retryAfter },
    extras: { ...extras, holder: holding },
  });
}

/** `expires_in` is null if the holder's key has no lease. */
async function describe(
  call: Call,
  kv: KeyValue,
  blocker: Holder['blocker'],
  valueName: ValueName,
) {
  const described = {
    token: safeNumber(kv.createRevision),
    [valueName]: blocker ? null : utf8Text(kv.value),
    lease: blocker ? null : String(kv.lease),
    ...(blocker && { blocked_by: blocker }),
  };
  if (kv.lease === 0n) return { ...described, expires_in: null };
  const prepared = prepareRead({ case: 'leaseTimeToLive', value: { ID: kv.lease } });
  const data = await sendRequest(call, prepared, LeaseTimeToLiveResponseSchema);
  return { ...described, expires_in: Math.max(0, safeNumber(data.message.TTL)) };
}
