/**
 * Clients that contend for one lock and make fenced writes to the register that it protects, using
 * the router's own code for locks (src/router/locks) and for KV-Fence (src/router/rest/keys/fence.ts).
 *
 * No two clients may hold the lock while both of their leases are certainly valid. The lock checker
 * also replays the committed log: every write to the register must come from the holder, and every
 * response that granted the lock must have been true at its revision.
 */

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { type Pending, put, remove } from '../../../cli/linearizability/history.ts';
import { checkTxn } from '../../../src/common/etcd/checks.ts';
import { CommandSchema } from '../../../src/common/gen/command_pb.js';
import {
  CompareSchema,
  PutRequestSchema,
  RangeRequestSchema,
  RangeResponseSchema,
  RequestOpSchema,
  Compare_CompareTarget as Target,
  type TxnRequest,
  TxnRequestSchema,
  TxnResponseSchema,
} from '../../../src/common/gen/rpc_pb.js';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { startDeadline } from '../../../src/group/deadline.ts';
import { RequestMemory } from '../../../src/router/http/request-memory.ts';
import { RequestFailed, WaitOver } from '../../../src/router/locks/caller.ts';
import { keyOf, prefixOf } from '../../../src/router/locks/keys.ts';
import { acquire, leave, type QueueEntry, tryAcquire } from '../../../src/router/locks/queue.ts';
import { sendWrite } from '../../../src/router/rest/keys/fence.ts';
import { revokeLease } from '../../../src/router/rest/leases.ts';
import { joinLock } from '../../../src/router/rest/locks/join.ts';
import { leaseRetirement, retireAfter } from '../../../src/router/rest/locks/retire.ts';
import { Refusal } from '../../../src/router/routing/problems.ts';
import type { KeyChange } from '../../support/changes.ts';
import { LockChecker, registerValue } from '../../support/locks/checker.ts';
import type { Client } from './clients.ts';
import type { LockOp } from './plan.ts';
import type { LogChecker } from './replay.ts';
import type { Simulation } from './simulation.ts';

const encoder = new TextEncoder();
const decoder = new TextDecoder();
const lock = 'k';
const register = 'r';
const prefix = prefixOf(encoder.encode(lock));
const requestMs = 3_000;
const pauseMs = 50;
const earlyAfterMs = 200;

/** A client that was granted the lock and has not released it. */
interface Holding {
  readonly who: string;
  readonly lease: bigint;
}

export class Locks implements LogChecker {
  private readonly simulation: Simulation;
  private readonly checker = new LockChecker(register);
  private readonly holdings = new Set<Holding>();
  private writes = 0;
  private lateRequests = 0;

  constructor(simulation: Simulation) {
    this.simulation = simulation;
  }

  async perform(client: Client, op: LockOp): Promise<void> {
    const { leases } = this.simulation;
    const lease = await leases.grant(client, op.ttl);
    if (typeof lease === 'string') return;
    const keepAliveTimer = setInterval(
      () => void leases.keepAlive(client, lease),
      (op.ttl * 1_000) / 3,
    );
    const stop = () => clearInterval(keepAliveTimer);
    try {
      const entry = await this.acquire(client, op, lease);
      this.simulation.count(entry ? 'lock: held' : 'lock: not held');
      if (entry) await this.hold(client, op, entry, stop);
    } finally {
      stop();
    }
    if (op.end === 'revoke') await this.deliverLate(client, op);
  }

  /** A retry takes another lock, and the client releases it. Only then does the first attempt arrive. */
  private async deliverLate(client: Client, { ttl, lateMs }: LockOp): Promise<void> {
    const lease = BigInt(1_000_000 + ++this.lateRequests);
    const name = encoder.encode('~late');
    const key = decoder.decode(keyOf(prefixOf(name), lease));
    const options = { lease: String(lease), queue: true, ttl, wait: 0, value: key };
    const join = () => {
      const { history } = this.simulation;
      history.begin(`lock ${key} ${history.operations.length}`, put(key, key));
      history.begin(`unlock ${key} ${history.operations.length}`, remove(key));
      return codeOf(joinLock(callOf(client), name, 'owner', options));
    };
    await join();
    const call = callOf(client, { prefer: 'retire' });
    const released = await codeOf(
      retireAfter(call, revokeLease(call, lease), () => leaseRetirement(lease)),
    );
    if (released !== 'ok' && released !== 'lease-not-found') return;
    await pause(4 * lateMs);
    const code = await join();
    this.simulation.count(`lock: late request ${code}`);
    if (code === 'ok' && this.isCertain)
      this.simulation.fail(`a late request has taken a lock with the retired lease ${lease}`);
  }

  private async acquire(client: Client, op: LockOp, lease: bigint): Promise<QueueEntry | null> {
    const { history, leases } = this.simulation;
    const key = decoder.decode(keyOf(prefix, lease));
    const wanted = { prefix, lease, value: encoder.encode(key) };
    leases.keys.recordKey(lease, key);
    const entering = history.begin(`lock ${key}`, put(key, key));
    // A client that stops waiting leaves the queue, whether or not it gets a response.
    history.begin(`unlock ${key}`, remove(key));
    const caller = {
      ...client.router(),
      signal: undefined,
      untilMs: steadyMs() + op.waitMs,
    };
    if (op.early) setTimeout(() => void this.writeEarly(client, key), earlyAfterMs);
    try {
      const entry =
        op.waitMs === 0 ? await tryAcquire(caller, wanted) : await acquire(caller, wanted);
      if (entry === null) entering.failed();
      else if (entry.createRevision === entry.entered.revision)
        this.acknowledge(entering, Number(entry.createRevision));
      return entry;
    } catch (error) {
      if (error instanceof RequestFailed || error instanceof WaitOver) return null;
      throw error;
    }
  }

  private async hold(
    client: Client,
    op: LockOp,
    entry: QueueEntry,
    stop: () => void,
  ): Promise<void> {
    const { leases } = this.simulation;
    const { key, createRevision, lease, header } = entry;
    const who = `client ${client.number}`;
    const name = decoder.decode(key);
    this.checker.claim({
      who,
      key: name,
      revision: Number(header.revision),
      fromMs: 0,
      untilMs: 0,
    });
    const holding = { who, lease };
    this.recordHolder(holding);
    const write = () =>
      this.writes % 2 === 0
        ? this.writeFenced(client, createRevision)
        : this.writeAsOwner(client, name, createRevision);
    for (let n = 0; n < op.writes; n += 1) {
      await write();
      await pause(pauseMs);
    }
    const caller = { ...client.router(), signal: undefined, untilMs: steadyMs() };
    switch (op.end) {
      case 'release':
        this.holdings.delete(holding);
        stop();
        await Promise.all([leave(caller, entry).catch(ignoreRequestFailure), write()]);
        await write();
        return;
      case 'revoke':
        this.holdings.delete(holding);
        stop();
        await Promise.all([leases.revoke(client, lease), write()]);
        await write();
        return;
      case 'stall':
        stop();
        await pause(op.ttl * 1_000 + op.lateMs);
        this.simulation.count('lock: stalled');
        await Promise.all([write(), write()]);
        return;
      case 'vanish':
        stop();
    }
  }

  /**
   * Every other holder must have released the lock, or its lease may have expired. The new holder's
   * own lease may also have expired while the response was in flight. It then knows not to trust
   * the response, and the checker verifies only that the response was true when it was sent.
   */
  private recordHolder(holding: Holding): void {
    const { leases } = this.simulation;
    if (leases.guaranteedMs(holding.lease) <= 0) {
      this.simulation.count('lock: told too late');
      return;
    }
    for (const other of this.holdings) {
      const sureMs = leases.guaranteedMs(other.lease);
      if (sureMs <= 0) this.holdings.delete(other);
      else if (this.isCertain)
        this.simulation.fail(
          `${holding.who} was told that it holds, as was ${other.who}, whose lease lives ${sureMs} ms more`,
        );
    }
    this.holdings.add(holding);
  }

  /** A waiting client has a key too, and may mistake it for the lock. */
  private async writeEarly(client: Client, key: string): Promise<void> {
    const value = create(RangeRequestSchema, { key: encoder.encode(key) });
    const outcome = await client.send('read', { case: 'range', value });
    if (typeof outcome === 'string') return;
    const [kv] = fromBinary(RangeResponseSchema, outcome).kvs;
    if (kv) await this.writeFenced(client, kv.createRevision);
  }

  private async writeFenced(client: Client, token: bigint): Promise<void> {
    const call = callOf(client, { 'kv-fence': `${lock}=${token}` });
    await this.write(client, token, async (value) => {
      const txn = create(TxnRequestSchema, { success: [putRegister(value)] });
      const op = { case: 'txn', value: txn } as const;
      try {
        return (await sendWrite(call, op, () => checkTxn(txn), TxnResponseSchema, null)).revision;
      } catch (error) {
        if (!(error instanceof Refusal)) throw error;
        return error.code === 'fenced-out' ? 'refused' : 'unknown';
      }
    });
  }

  private async writeAsOwner(client: Client, key: string, token: bigint): Promise<void> {
    await this.write(client, token, async (value) => {
      const targetUnion = { case: 'createRevision', value: token } as const;
      const own = { key: encoder.encode(key), target: Target.CREATE, targetUnion };
      const txn = create(TxnRequestSchema, {
        compare: [create(CompareSchema, own)],
        success: [putRegister(value)],
      });
      const outcome = await client.send('write', commandOf(txn));
      if (typeof outcome === 'string') return 'unknown';
      const { succeeded, header } = fromBinary(TxnResponseSchema, outcome);
      return succeeded ? Number(header?.revision) : 'refused';
    });
  }

  private async write(
    client: Client,
    token: bigint,
    send: (value: string) => Promise<number | 'refused' | 'unknown'>,
  ): Promise<void> {
    this.writes += 1;
    const value = registerValue(Number(token), String(client.number), this.writes);
    const pending = this.simulation.history.begin(`register ${value}`, put(register, value));
    // The outcome is unknown until the response arrives.
    this.checker.wrote(value, 'unknown');
    const outcome = await send(value);
    const status = typeof outcome === 'string' ? outcome : 'done';
    this.checker.wrote(value, status);
    this.simulation.count(`lock: write ${status}`);
    if (outcome === 'unknown') pending.unknown();
    else if (outcome === 'refused') pending.failed();
    else this.acknowledge(pending, outcome);
  }

  /** Records a successful put. Its group is unknown, which matters once there are two. */
  private acknowledge(pending: Pending, revision: number): void {
    if (this.isCertain) pending.acknowledge(revision);
    else pending.unknown();
  }

  /** A recovery loses whatever the survivor lacked, so nothing is guaranteed afterward. */
  private get isCertain(): boolean {
    const { groups, recovery } = this.simulation;
    return !groups.isRecovered && !recovery.isPending;
  }

  get needsLog(): boolean {
    return this.checker.claims.length > 0;
  }

  checkLog(changes: readonly KeyChange[]): void {
    this.checker.check(changes.filter(({ key }) => key === register || key.startsWith(`${lock}/`)));
    const [first] = this.checker.violations;
    if (first !== undefined) this.simulation.fail(`lock: ${first}`);
  }
}

function callOf(client: Client, headers: Record<string, string> = {}) {
  const request = new Request('http://x/', { headers });
  const startedMs = Date.now();
  const deadline = startDeadline(requestMs, startedMs);
  const site = { name: '', path: '', query: '', base: '' };
  const memory = new RequestMemory(request, deadline);
  return {
    request,
    site,
    ...client.router(),
    startedMs,
    deadline,
    memory,
    options: {},
    keepBatch: null,
  };
}

function codeOf(response: Promise<Response>): Promise<string> {
  return response.then(
    () => 'ok',
    (error) => (error instanceof Refusal ? error.code : Promise.reject(error)),
  );
}

function putRegister(value: string) {
  const key = encoder.encode(register);
  const put = create(PutRequestSchema, { key, value: encoder.encode(value) });
  return create(RequestOpSchema, { request: { case: 'requestPut', value: put } });
}

function commandOf(value: TxnRequest) {
  const op = { case: 'txn', value } as const;
  const bytes = toBinary(CommandSchema, create(CommandSchema, { op }));
  return { case: 'command' as const, value: bytes };
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

function ignoreRequestFailure(error: unknown): void {
  if (!(error instanceof RequestFailed)) throw error;
}
