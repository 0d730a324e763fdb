/**
 * Reads and writes the registry. The registry is the tenant `_system`, which runs the same code as
 * any other. Its first write creates it; reads never do.
 */

import { create, fromBinary } from '@bufbuild/protobuf';
import { checkNewTxn } from '../common/etcd/checks.ts';
import type { KeyValue } from '../common/gen/mvcc_pb.js';
import {
  CompareSchema,
  DeleteRangeRequestSchema,
  PutRequestSchema,
  RangeRequestSchema,
  RequestOpSchema,
  Compare_CompareResult as Result,
  Compare_CompareTarget as Target,
  TxnRequestSchema,
  TxnResponseSchema,
} from '../common/gen/rpc_pb.js';
import { type AuditEntry, AuditEntrySchema } from '../common/gen/tenant_pb.js';
import { readKeyList } from '../common/protocol/encoding/records.ts';
import { foundingSlots } from '../common/protocol/limits.ts';
import { systemTenant } from '../common/protocol/member.ts';
import { dateMs, steadyMs } from '../common/runtime/clock.ts';
import { perIsolate } from '../common/runtime/isolate.ts';
import { configOf } from '../common/settings/config.ts';
import { RecentMap } from '../common/util/recent-map.ts';
import type { SendOptions } from '../group/build-request.ts';
import { type Credentials, operator } from '../group/credentials.ts';
import type { Deadline } from '../group/deadline.ts';
import { groupSize, isCluster } from '../group/env.ts';
import { groupOf } from '../group/group.ts';
import { setupAdvice, tooManyCalls } from '../group/platform-errors.ts';
import { type PreparedRequest, prepareRange, prepareTxn, prepareWrite } from '../group/prepare.ts';
import { causeOf, type Refused, refused } from '../group/result.ts';
import { readIfFounded } from '../group/send.ts';
import { sendPrepared } from '../group/send-prepared.ts';
import { findInRegions, groupStatus, isInitialized, memberStatus } from '../group/status.ts';
import type { ControlEnv } from './env.ts';

/** The key of the record of the tenant that has this name (rows/record.ts). */
export const tenantKey = (name: string) => `tenants/${name}`;

/** The last report of an implicit tenant (rows/implicit.ts). */
export const implicitKey = (name: string) => `implicit/${name}`;

/** The keys that sign tokens (router/auth/token-keys.ts). */
export const signingKeyPrefix = 'token-keys/';

/** The deployment, the deadline, and the caller that the audit log names. */
export interface ControlContext {
  readonly env: ControlEnv;
  readonly deadline: Deadline;
  readonly credentials?: Credentials;
  /** `readRow` returns these without a request (`withPrefetched`). */
  readonly prefetched?: ReadonlyMap<string, Row | null>;
  /** Rows are read from this member's own state, which must have reached the revision. That needs no quorum. */
  readonly readsFrom?: { readonly slot: number; readonly minRevision: number };
}

export interface Row {
  readonly key: string;
  readonly text: string;
  readonly modRevision: bigint;
  readonly createRevision?: bigint;
}

export interface RegistryChange {
  /**
   * The keys that must still have these revisions. A revision of 0 means that the key must not
   * exist.
   */
  readonly unchanged: readonly (readonly [key: string, modRevision: bigint])[];
  readonly put: readonly (readonly [key: string, text: string])[];
  readonly drop: readonly string[];
  /** The entry for the registry's audit log, if an operator requested the change. */
  readonly audit?: AuditEvent;
}

export type AuditEvent = readonly [action: string, subject: string, detail: object];

/** The registry did not serve a request. */
export class RegistryError extends Error {
  override readonly name: string = 'RegistryError';
  readonly refused: Refused;
  constructor(refused: Refused, who = 'the tenant registry') {
    super(`${who}: ${causeOf(refused)}`);
    this.refused = refused;
  }
}

/** Another writer has changed a key that the write depended on, so nothing was written. */
export class RegistryConflict extends RegistryError {
  constructor() {
    super(refused('TooManyRequests', false, 'another request changed the same record; try again'));
  }
}

const attemptsMax = 4;
const encoder = new TextEncoder();
const decoder = new TextDecoder();
const idempotencyKeyBytes = 16;
const detailLengthMax = 4_096;

const cache = perIsolate(() => ({
  /** This isolate has seen that the registry exists, and a registry is never deleted. */
  isKnownToExist: false,
  /** Slot 1 has not served a read that was sent before the registry was known to exist. */
  hasEarlyReadFailed: false,
  /** Keys that were recently missing, each with the time at which that result expires. */
  missing: new RecentMap<string, number>(missingMax),
  /** Counts this isolate's writes. */
  changes: 0,
}));

/** How long a key counts as missing, and how many such keys are remembered. */
const missingMs = 2_000;
const missingMax = 10_000;

/** Throws RegistryError, like all functions here. */
export async function registryExists({ env }: ControlContext): Promise<boolean> {
  if (cache().isKnownToExist) return true;
  if (configOf(env).registryReplicas && (await hasFoundingMember(env))) {
    cache().isKnownToExist = true;
    return true;
  }
  let { members } = await groupStatus(env, systemTenant);
  if (members.every((member) => 'error' in member) && (await findInRegions(env, systemTenant)))
    ({ members } = await groupStatus(env, systemTenant));
  cache().isKnownToExist ||= members.some(isInitialized);
  if (!cache().isKnownToExist && members.every(({ isLost }) => isLost))
    throw new RegistryError(refused('DataLost', false, ''));
  const advice = members.map((member) => 'error' in member && setupAdvice(env, member.error));
  if (advice[0] && advice.every(Boolean))
    throw new RegistryError(refused('Misconfigured', false, advice[0]));
  const errors = members.flatMap((member) => ('error' in member ? member.error : []));
  if (cache().isKnownToExist || errors.length === 0) return cache().isKnownToExist;
  const limit = errors.find((error) => tooManyCalls.test(error));
  if (limit) throw new RegistryError(refused('TooManyRequests', false, limit));
  throw new RegistryError(refused('NoLeader', false, 'a member could not be reached'));
}

/**
 * Queries only the founding members, because the whole group's status would wait for its replicas,
 * which are far away and may be down.
 */
async function hasFoundingMember(env: ControlEnv): Promise<boolean> {
  // A member has named the replicas.
  if (groupOf(systemTenant).layout?.hasReplicas) return true;
  const checks = foundingSlots.slice(0, groupSize(env)).map(async (slot) => {
    const status = await memberStatus(env, systemTenant, slot, {});
    return isInitialized(status) || Promise.reject(status);
  });
  return Promise.any(checks).catch(() => false);
}

/**
 * Returns null if there is no registry, which only `registryExists` can establish. A new isolate sends the read during
 * that check, to save a round trip. The router of a self-hosted cluster lives too long to gain from this.
 */
async function readRegistry(
  context: ControlContext,
  prepared: PreparedRequest,
): Promise<Uint8Array | null> {
  const { env, deadline } = context;
  if (context.readsFrom) {
    const { slot: via, minRevision } = context.readsFrom;
    const freshness = { minRevision, maxStalenessMs: null };
    return sendToRegistry(context, prepared, { withoutCount: true, via, freshness });
  }
  const known = cache();
  const exists = registryExists(context);
  if (!known.isKnownToExist && !known.hasEarlyReadFailed && !isCluster(env)) {
    // If the read succeeds, nothing waits for the check.
    exists.catch(() => {});
    const caller = { env, deadline, tenant: systemTenant, credentials: operator };
    const early = await sendPrepared(caller, prepared, {}, readIfFounded);
    known.isKnownToExist ||= early.ok;
    if (early.ok) return early.response;
    known.hasEarlyReadFailed = true;
  }
  return (await exists) ? sendToRegistry(context, prepared, { withoutCount: true }) : null;
}

export async function readRow(context: ControlContext, key: string): Promise<Row | null> {
  const known = context.prefetched?.get(key);
  return known === undefined ? ((await readRows(context, key, '', 1))[0] ?? null) : known;
}

/** Reads these keys together, for work that would read them one by one. Use the result for one commit only. */
export async function withPrefetched(
  context: ControlContext,
  keys: readonly string[],
): Promise<ControlContext> {
  const prefetched = new Map<string, Row | null>(keys.map((key) => [key, null]));
  for (const row of await readKeys(context, keys)) prefetched.set(row.key, row);
  return { ...context, prefetched };
}

/**
 * Returns the row of the first of these keys that has one. It caches misses, so a key that another
 * isolate has just written may appear missing for another 2 s. Clients that keep requesting a name
 * that does not exist therefore cost few reads.
 */
export async function readRowWithMissCache(
  context: ControlContext,
  ...keys: readonly [string, ...string[]]
): Promise<Row | null> {
  const { missing, changes } = cache();
  if (keys.every((key) => steadyMs() < (missing.get(key) ?? 0))) return null;
  const row = await (keys.length > 1 ? readFirstOf(context, keys) : readRow(context, keys[0]));
  for (const key of keys) missing.delete(key);
  // This isolate may have written one of the keys during the read.
  if (row !== null || cache().changes !== changes) return row;
  for (const key of keys) missing.set(key, steadyMs() + missingMs);
  return null;
}

/** Also discards the miss of a read that is still in flight. */
export function forgetMiss(key: string): void {
  cache().missing.delete(key);
  cache().changes += 1;
}

/** Reads all keys in one request, so a row that moves between them is found. */
export async function readFirstOf(
  context: ControlContext,
  keys: readonly string[],
): Promise<Row | null> {
  return (await readTogether(context, keys))[0] ?? null;
}

export type RowReader = (key: string) => Promise<Row | null>;

/** Reads these keys in one request. The returned function reads any other key when it is called. */
export async function readAhead(
  context: ControlContext,
  keys: readonly string[],
): Promise<RowReader> {
  const prefetched = await withPrefetched(context, keys);
  return (key) => readRow(prefetched, key);
}

/** The most operations of a transaction. */
export const keysPerRead = 128;

/** Returns the rows of those keys that have one, in few requests. */
export async function readKeys(context: ControlContext, keys: readonly string[]): Promise<Row[]> {
  const reads: Promise<Row[]>[] = [];
  for (let at = 0; at < keys.length; at += keysPerRead)
    reads.push(readTogether(context, keys.slice(at, at + keysPerRead)));
  return (await Promise.all(reads)).flat();
}

async function readTogether(context: ControlContext, keys: readonly string[]): Promise<Row[]> {
  const serializable = context.readsFrom !== undefined;
  const success = keys.map((key) => ({
    request: { case: 'requestRange' as const, value: { key: encoder.encode(key), serializable } },
  }));
  const reply = await readRegistry(context, prepareTxn(create(TxnRequestSchema, { success })));
  if (reply === null) return [];
  return fromBinary(TxnResponseSchema, reply).responses.flatMap(({ response }) =>
    response.case === 'responseRange' ? response.value.kvs.map(rowOf) : [],
  );
}

/**
 * Returns the first rows in the range from `from` to `end`, exclusive. If `end` is empty, only the
 * key `from` is read.
 */
export async function readRows(
  context: ControlContext,
  from: string,
  end: string,
  limit: number,
): Promise<Row[]> {
  return (await readPage(context, from, end, limit)).rows;
}

interface ReadOptions {
  /** A recent revision to read at. */
  readonly revision?: number;
  /** Whether to omit the rows' values. */
  readonly keysOnly?: boolean;
}

/** Like `readRows`, but also returns the registry's current revision. */
export async function readPage(
  context: ControlContext,
  from: string,
  end: string,
  limit: number,
  { revision = 0, keysOnly = false }: ReadOptions = {},
): Promise<{ readonly rows: Row[]; readonly revision: number; readonly clusterId?: bigint }> {
  const request = create(RangeRequestSchema, {
    key: encoder.encode(from),
    rangeEnd: encoder.encode(end),
    limit: BigInt(limit),
    revision: BigInt(revision),
    keysOnly,
    serializable: context.readsFrom !== undefined,
  });
  const reply = await readRegistry(context, prepareRange(request));
  if (reply === null) return { rows: [], revision: 0 };
  const { kvs, header } = readKeyList(reply);
  const clusterId = header?.clusterId ?? 0n;
  return { rows: kvs.map(rowOf), revision: Number(header?.revision ?? 0), clusterId };
}

/** The first key after all that start with the prefix, which ends in a slash. */
export const prefixEnd = (prefix: string) => `${prefix.slice(0, -1)}0`;

/** The first possible key after this one: no key has a character that sorts before a space. */
export const keyAfter = (key: string) => `${key} `;

/** All rows from `from` on, below `end`, in pages. Only the last page is short, and it may be empty. */
export async function* scanRows(
  context: ControlContext,
  from: string,
  end: string,
  pageSize = 1_000,
  options: ReadOptions = {},
): AsyncGenerator<Row[]> {
  for (let next = from; ;) {
    const { rows } = await readPage(context, next, end, pageSize, options);
    yield rows;
    const last = rows.at(-1);
    if (last === undefined || rows.length < pageSize) return;
    next = keyAfter(last.key);
  }
}

/** Repeats a read-modify-write that met a Conflict. The last attempt's Conflict is thrown. */
export async function retryOnConflict<T>(attempt: () => Promise<T>): Promise<T> {
  for (let attempts = 1; ; attempts += 1) {
    try {
      return await attempt();
    } catch (error) {
      if (!(error instanceof RegistryConflict) || attempts === attemptsMax) throw error;
    }
  }
}

/**
 * A rejection handler for a write that another writer may have made already:
 * `commit(…).catch(ignoreConflict)`.
 */
export function ignoreConflict(error: unknown): void {
  if (!(error instanceof RegistryConflict)) throw error;
}

/** Returns the revision of the change. Throws Conflict if a key in `unchanged` has changed. */
export async function commit(
  context: ControlContext,
  { unchanged, put, drop, audit }: RegistryChange,
): Promise<bigint> {
  const compare = unchanged.map(([key, modRevision]) =>
    create(CompareSchema, {
      key: encoder.encode(key),
      target: Target.MOD,
      result: Result.EQUAL,
      targetUnion: { case: 'modRevision', value: modRevision },
    }),
  );
  const puts = put.map(([key, text]) => {
    const value = create(PutRequestSchema, {
      key: encoder.encode(key),
      value: encoder.encode(text),
    });
    return create(RequestOpSchema, { request: { case: 'requestPut', value } });
  });
  const drops = drop.map((key) => {
    const value = create(DeleteRangeRequestSchema, { key: encoder.encode(key) });
    return create(RequestOpSchema, { request: { case: 'requestDeleteRange', value } });
  });
  const value = create(TxnRequestSchema, { compare, success: [...puts, ...drops] });
  // The idempotency key makes the write safe to send again, so its outcome is seldom unknown.
  const idempotencyKey = crypto.getRandomValues(new Uint8Array(idempotencyKeyBytes));
  const idempotency = { keyHash: idempotencyKey, requestHash: idempotencyKey, timeMs: dateMs() };
  const prepared = prepareWrite(
    { case: 'txn', value },
    () => checkNewTxn(value),
    idempotency,
    audit && auditOf(context, audit),
  );
  const written = await sendToRegistry(context, prepared).finally(() => {
    cache().changes += 1;
    for (const [key] of put) cache().missing.delete(key);
  });
  const { succeeded, header } = fromBinary(TxnResponseSchema, written);
  cache().isKnownToExist = true;
  if (!succeeded) throw new RegistryConflict();
  return header?.revision ?? 0n;
}

/** The caller, as the audit logs name it. The name of an anonymous client is empty. */
export function operatorName({ credentials }: ControlContext): string {
  const { operatorToken, person, operator: hasApiToken, user } = credentials ?? operator;
  if (person !== undefined) return `person:${person}`;
  if (operatorToken !== undefined) return `operator:${operatorToken}`;
  return hasApiToken ? 'operator' : user && `user:${user}`;
}

function auditOf(context: ControlContext, [action, subject, detail]: AuditEvent): AuditEntry {
  // A label's value may identify a customer, and an erasure cannot remove an entry, so only the names are logged.
  const text = JSON.stringify(detail, (field, value) => {
    if (field !== 'labels' || value === null || value === undefined) return value;
    const names = Object.keys(value);
    return names.length > 0 ? names : undefined;
  });
  return create(AuditEntrySchema, {
    timeMs: BigInt(dateMs()),
    who: operatorName(context),
    client: context.credentials?.client ?? '',
    action,
    subject,
    detail: text.length > detailLengthMax ? '{"truncated":true}' : text,
  });
}

export async function sendToRegistry(
  { env, deadline }: ControlContext,
  prepared: PreparedRequest,
  options: SendOptions = {},
): Promise<Uint8Array> {
  const result = await sendPrepared(
    { env, deadline, tenant: systemTenant, credentials: operator },
    prepared,
    options,
  );
  if (!result.ok) throw new RegistryError(result);
  return result.response;
}

export function rowOf({ key, value, modRevision, createRevision }: KeyValue): Row {
  return { key: decoder.decode(key), text: decoder.decode(value), modRevision, createRevision };
}
