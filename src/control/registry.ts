/**
 * The registry's keys. The registry is the tenant `_system`, which runs on the same code as any
 * other one. It comes into being with the first write; reads never found it.
 */
import { create, fromBinary } from '@bufbuild/protobuf';
import { checkNewTxn } from '../api/checks.ts';
import { dateMs, steadyMs } from '../api/clock.ts';
import type { KeyValue } from '../api/gen/mvcc_pb.js';
import {
  CompareSchema,
  DeleteRangeRequestSchema,
  PutRequestSchema,
  RangeRequestSchema,
  RangeResponseSchema,
  RequestOpSchema,
  Compare_CompareResult as Result,
  Compare_CompareTarget as Target,
  TxnRequestSchema,
  TxnResponseSchema,
} from '../api/gen/rpc_pb.js';
import { type AuditEntry, AuditEntrySchema } from '../api/gen/tenant_pb.js';
import { systemTenant } from '../api/member.ts';
import { RecentMap } from '../api/recent-map.ts';
import { type Refused, refused } from '../group/answer.ts';
import { askPlan } from '../group/ask-plan.ts';
import { type Credentials, operator } from '../group/credentials.ts';
import type { Deadline } from '../group/deadline.ts';
import { type Plan, planRange, planWrite } from '../group/plan.ts';
import { groupStatus } from '../group/status.ts';
import type { ControlEnv } from './env.ts';

/** The record of the tenant that the name stands for (tenants/record.ts). */
export const tenantKey = (name: string) => `tenants/${name}`;

/** On whose request, and until when. */
export interface ControlContext {
  readonly env: ControlEnv;
  readonly deadline: Deadline;
  readonly credentials?: Credentials;
}

export interface Row {
  readonly key: string;
  readonly text: string;
  readonly modRevision: bigint;
}

export interface Change {
  /** Keys that must not have changed since. 0: the key must not exist. */
  readonly unchanged: readonly (readonly [key: string, modRevision: bigint])[];
  readonly put: readonly (readonly [key: string, text: string])[];
  readonly drop: readonly string[];
  /** What the audit log of the registry says of the change. Absent: the operator has not asked for it. */
  readonly audit?: AuditEvent;
}

/** What was done, to what, and more. */
export type AuditEvent = readonly [action: string, subject: string, detail: object];

/** The registry did not serve a request. */
export class RegistryError extends Error {
  override readonly name = 'RegistryError';
  readonly refused: Refused;
  constructor(refused: Refused, who = 'the registry of tenants') {
    super(`${who}: ${refused.detail || refused.error}`);
    this.refused = refused;
  }
}

const encoder = new TextEncoder();
const decoder = new TextDecoder();
const markBytes = 16;
const detailLengthMax = 4_096;

/** This isolate has seen that the registry exists, and a registry never ends. */
let isKnownToExist = false;

/** How long a key counts as missing, and how many such keys are remembered. */
const missingMs = 2_000;
const missingMax = 10_000;

/** Keys that were not there a moment ago, each with the time until which that counts. */
const missing = new RecentMap<string, number>(missingMax);
/** Rises when this isolate has changed something. */
let changes = 0;

/** For tests: an isolate that has just started. */
export function forgetRegistry(): void {
  isKnownToExist = false;
  missing.clear();
}

/**
 * The key of a step that is due at that time, in milliseconds (src/node-do/upkeep/chores.ts). Times have 13
 * digits until the year 2286, so keys are in the order of time.
 */
export const dueKey = (atMs: number, id: string) => `due/${atMs}/${id}`;

/** Throws RegistryError, like all functions here. */
export async function exists({ env }: ControlContext): Promise<boolean> {
  if (isKnownToExist) return true;
  const { members } = await groupStatus(env, systemTenant);
  isKnownToExist = members.some((member) => 'born' in member && member.born);
  if (!isKnownToExist && members.some((member) => 'error' in member))
    throw new RegistryError(refused('NoLeader', false, 'a member could not be reached'));
  return isKnownToExist;
}

export async function readRow(context: ControlContext, key: string): Promise<Row | null> {
  return (await readRows(context, key, '', 1))[0] ?? null;
}

/**
 * As `readRow`, but a key that another isolate has just written may be missing for 2 s more. So
 * clients that keep naming what does not exist cost few reads.
 */
export async function glance(context: ControlContext, key: string): Promise<Row | null> {
  if (steadyMs() < (missing.get(key) ?? 0)) return null;
  const before = changes;
  const row = await readRow(context, key);
  missing.delete(key);
  // What was written here meanwhile may be that key.
  if (row !== null || changes !== before) return row;
  missing.set(key, steadyMs() + missingMs);
  return null;
}

/** The first keys from `from` on, below `end`. Empty `end`: the key `from` alone. */
export async function readRows(
  context: ControlContext,
  from: string,
  end: string,
  limit: number,
): Promise<Row[]> {
  if (!(await exists(context))) return [];
  const request = create(RangeRequestSchema, {
    key: encoder.encode(from),
    rangeEnd: encoder.encode(end),
    limit: BigInt(limit),
  });
  return fromBinary(RangeResponseSchema, await ask(context, planRange(request))).kvs.map(rowOf);
}

/** The revision of the change. Null: some key has changed, and nothing was written. */
export async function commit(
  context: ControlContext,
  { unchanged, put, drop, audit }: Change,
): Promise<bigint | null> {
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
  // The mark makes the write safe to send again, so its outcome is seldom unknown.
  const mark = crypto.getRandomValues(new Uint8Array(markBytes));
  const once = { keyHash: mark, requestHash: mark, timeMs: dateMs() };
  const plan = planWrite(
    { case: 'txn', value },
    () => checkNewTxn(value),
    once,
    audit && auditOf(context, audit),
  );
  const written = await ask(context, plan).finally(() => {
    changes += 1;
    for (const [key] of put) missing.delete(key);
  });
  const { succeeded, header } = fromBinary(TxnResponseSchema, written);
  isKnownToExist = true;
  return succeeded ? (header?.revision ?? 0n) : null;
}

/** Who asks for a change below /admin, as the audit logs name him. */
export function operatorName({ credentials }: ControlContext): string {
  const { operatorToken, person } = credentials ?? operator;
  if (person !== undefined) return `person:${person}`;
  return operatorToken === undefined ? 'operator' : `operator:${operatorToken}`;
}

function auditOf(context: ControlContext, [action, subject, detail]: AuditEvent): AuditEntry {
  const text = JSON.stringify(detail);
  return create(AuditEntrySchema, {
    ...{ timeMs: BigInt(dateMs()), who: operatorName(context) },
    ...{ client: context.credentials?.client ?? '', action, subject },
    detail: text.length > detailLengthMax ? '{"truncated":true}' : text,
  });
}

async function ask({ env, deadline }: ControlContext, plan: Plan): Promise<Uint8Array> {
  const answer = await askPlan(
    { env, deadline, tenant: systemTenant, credentials: operator },
    plan,
  );
  if (!answer.ok) throw new RegistryError(answer);
  return answer.response;
}

function rowOf({ key, value, modRevision }: KeyValue): Row {
  return { key: decoder.decode(key), text: decoder.decode(value), modRevision };
}
