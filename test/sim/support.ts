/** Test helpers that build client requests and decode their responses. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { type Command, CommandSchema } from '../../src/common/gen/command_pb.js';
import {
  LeaseKeepAliveRepliesSchema,
  LeaseKeepAliveSchema,
  type MemberReply,
  type MemberRequest,
} from '../../src/common/gen/member_pb.js';
import { BirthQuestionSchema } from '../../src/common/gen/peer_pb.js';
import {
  LeaseTimeToLiveRequestSchema,
  LeaseTimeToLiveResponseSchema,
  PutResponseSchema,
  RangeRequestSchema,
  RangeResponseSchema,
} from '../../src/common/gen/rpc_pb.js';
import { drain } from '../../src/kv/reads/range.ts';
import type { StateMachine } from '../../src/kv/state-machine.ts';
import { openMachine } from '../../src/node-do/storage/open-machine.ts';
import { storedVersions } from '../support/stored-versions.ts';
import { Cluster, type ClusterOptions, type Traffic } from './cluster.ts';

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export function putOp(key: string, value: string): MemberRequest['op'] {
  const put = { key: encoder.encode(key), value: encoder.encode(value) };
  return commandOp({ case: 'put', value: put as never });
}

export function leasedPutOp(key: string, lease: bigint): MemberRequest['op'] {
  const put = { key: encoder.encode(key), value: encoder.encode('x'), lease };
  return commandOp({ case: 'put', value: put as never });
}

export function grantOp(id: bigint, ttl: number): MemberRequest['op'] {
  return commandOp({ case: 'leaseGrant', value: { ID: id, TTL: BigInt(ttl) } as never });
}

export function revokeOp(id: bigint): MemberRequest['op'] {
  return commandOp({ case: 'leaseRevoke', value: { ID: id } as never });
}

export function keepAliveOp(...ids: bigint[]): MemberRequest['op'] {
  return { case: 'leaseKeepAlive', value: create(LeaseKeepAliveSchema, { ids }) };
}

/** Returns the TTLs in a keep-alive response, in seconds. */
export function ttlsIn(reply: MemberReply): number[] {
  const { responses } = fromBinary(LeaseKeepAliveRepliesSchema, responseOf(reply));
  return responses.map(({ TTL }) => Number(TTL));
}

export function timeToLiveOp(id: bigint, keys = false): MemberRequest['op'] {
  return { case: 'leaseTimeToLive', value: create(LeaseTimeToLiveRequestSchema, { ID: id, keys }) };
}

/**
 * Starts a group with `count` leases of 60 s, numbered from 1 and granted together a second ago.
 */
export async function startClusterWithLeases(
  count: number,
  options: ClusterOptions = {},
): Promise<Cluster> {
  const cluster = await startCluster(options);
  const ids = Array.from({ length: count }, (_, at) => BigInt(at + 1));
  // Each batch stays within the limit of pending requests.
  while (ids.length > 0) {
    const granted = ids.splice(0, 4_000).map((id) => cluster.request(1, grantOp(id, 60)));
    await cluster.world.settle(Promise.all(granted));
  }
  await cluster.world.pass(1_000);
  return cluster;
}

export function leasesAt(cluster: Cluster, slot: number): number {
  return lastMachineAt(cluster, slot).leasePage(null, 10_000).length;
}

export async function timeToLive(cluster: Cluster, slot: number, id: bigint, keys = false) {
  const reply = await cluster.world.settle(cluster.request(slot, timeToLiveOp(id, keys)));
  return fromBinary(LeaseTimeToLiveResponseSchema, responseOf(reply));
}

/** Grants a lease through `slot`, and attaches a key that is named after it. */
export async function grant(cluster: Cluster, slot: number, id: bigint, ttl: number) {
  responseOf(await cluster.world.settle(cluster.request(slot, grantOp(id, ttl))));
  responseOf(await cluster.world.settle(cluster.request(slot, leasedPutOp(`lease ${id}`, id))));
}

/** Also renews the lease, so that its exact deadline has a row for `untilDeadline`. */
export async function grantAndRenew(cluster: Cluster, slot: number, id: bigint, ttl: number) {
  await grant(cluster, slot, id, ttl);
  await keepAlive(cluster, slot, id);
}

/** Whether the lease exists in the local state of `slot`. */
export function hasLease(cluster: Cluster, slot: number, id: bigint): boolean {
  return lastMachineAt(cluster, slot).lease(id) !== null;
}

/** Like `machineAt`, but does not wake the member. */
function lastMachineAt(cluster: Cluster, slot: number): StateMachine {
  return openMachine(cluster.sql(slot), {}, undefined, cluster.appliedIndex(slot));
}

/** Returns how long the lease stays in the state of `slot`, without sending any request. */
export async function timeUntilExpiry(
  cluster: Cluster,
  slot: number,
  id: bigint,
  withinMs: number,
) {
  const from = cluster.world.now;
  while (hasLease(cluster, slot, id)) {
    const applied = cluster.appliedIndex(slot);
    while (cluster.appliedIndex(slot) === applied) {
      if (cluster.world.now - from > withinMs) return Number.POSITIVE_INFINITY;
      await cluster.world.pass(50);
    }
  }
  return cluster.world.now - from;
}

/** Returns the TTLs in the response, in seconds. */
export async function keepAlive(cluster: Cluster, slot: number, ...ids: bigint[]) {
  return ttlsIn(await cluster.world.settle(cluster.request(slot, keepAliveOp(...ids))));
}

function commandOp(op: Command['op']): MemberRequest['op'] {
  return { case: 'command', value: toBinary(CommandSchema, create(CommandSchema, { op })) };
}

export function compactOp(revision: number, physical: boolean): MemberRequest['op'] {
  const compact = { revision: BigInt(revision), physical };
  return commandOp({ case: 'compact', value: compact as never });
}

export function getOp(key: string): MemberRequest['op'] {
  return { case: 'range', value: create(RangeRequestSchema, { key: encoder.encode(key) }) };
}

/** Puts through `slot` and returns the revision. Throws unless the put succeeds. */
export async function put(cluster: Cluster, slot: number, key: string, value: string) {
  const reply = await cluster.world.settle(cluster.request(slot, putOp(key, value)));
  return Number(fromBinary(PutResponseSchema, responseOf(reply)).header?.revision);
}

export async function get(
  cluster: Cluster,
  slot: number,
  key: string,
  options: Partial<MemberRequest> = {},
): Promise<string | null> {
  return valueIn(await cluster.world.settle(cluster.request(slot, getOp(key), options)));
}

export function valueIn(reply: MemberReply): string | null {
  const { kvs } = fromBinary(RangeResponseSchema, responseOf(reply));
  return kvs[0] ? decoder.decode(kvs[0].value) : null;
}

/**
 * Sends the request with a suspicion to one member after another, as the router does, until one
 * serves it.
 */
export async function sendUntilServed(
  cluster: Cluster,
  op: MemberRequest['op'],
  slots: readonly number[] = [1, 2, 3],
): Promise<MemberReply> {
  for (let attempt = 0; attempt < 10; attempt += 1) {
    const slot = slots[attempt % slots.length] ?? 1;
    const pending = cluster.request(slot, op, { suspectTerm: 0n, timeoutMs: 3_000 });
    const reply = await cluster.world.settle(pending).catch(() => null);
    if (reply?.outcome.case === 'response') return reply;
    await cluster.world.pass(100);
  }
  throw new Error('no member served the request');
}

export function responseOf({ outcome }: MemberReply): Uint8Array {
  if (outcome.case === 'response') return outcome.value;
  const text = JSON.stringify(outcome, (_, value) =>
    typeof value === 'bigint' ? String(value) : value,
  );
  throw new Error(`expected a response, got ${text}`);
}

/** Kinds of the Raft messages in calls between members, e.g. "1>2 append". */
export function messageKinds(traffic: readonly Traffic[]): string[] {
  return traffic.flatMap(({ from, to, envelope }) =>
    (envelope?.messages ?? []).map(({ body }) => `${from}>${to} ${body.case}`),
  );
}

/** Starts an idle group, with a = 1 written and no recorded traffic. */
export async function startCluster(options: ClusterOptions = {}): Promise<Cluster> {
  const cluster = new Cluster(options);
  await put(cluster, 1, 'a', '1');
  await cluster.world.pass(1_000);
  cluster.traffic.length = 0;
  cluster.responses.length = 0;
  return cluster;
}

/** The query of a slot that is about to found a group. */
export const birthQuestion = toBinary(BirthQuestionSchema, create(BirthQuestionSchema));

/** Opens the disk of `slot` with all that its member has applied. */
export function machineAt(cluster: Cluster, slot: number): StateMachine {
  const { appliedIndex } = cluster.status(slot);
  return openMachine(cluster.sql(slot), {}, undefined, appliedIndex);
}

/** Hashes the logical state at `slot`. */
export function hashAt(cluster: Cluster, slot: number): string {
  return drain(machineAt(cluster, slot).logicalHash());
}

/** How many versions the tables of `slot` have. */
export function versionsAt(cluster: Cluster, slot: number): number {
  return storedVersions(cluster.sql(slot)).length;
}

/** Whether the call appends entries, rather than only confirming leadership. */
export function carriesEntries({ envelope }: Traffic): boolean {
  return (envelope?.messages ?? []).some(
    ({ body }) => body.case === 'append' && body.value.entries.length > 0,
  );
}

/** Crashes the instance at `slot` just before its n-th write from now. */
export function crashAtWrite(cluster: Cluster, slot: number, n: number): void {
  const sql = cluster.sql(slot);
  const { run } = sql;
  let left = n;
  sql.run = (query, ...bindings) => {
    left -= 1;
    if (left > 0) return run.call(sql, query, ...bindings);
    sql.run = run;
    throw new Error('crash');
  };
}

/** Advances time until shortly before the earliest lease deadline that `slot` has stored. */
export async function untilDeadline(
  cluster: Cluster,
  slot: number,
  beforeMs: number,
): Promise<void> {
  const at = cluster.sql(slot).first('SELECT min(at) FROM lease_deadline')?.[0];
  if (typeof at !== 'number') throw new Error('no deadline has a row: use grantAndRenew');
  await cluster.world.pass(at - beforeMs - cluster.now(slot));
}
