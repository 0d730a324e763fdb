/**
 * The simulated clients' leases and their guarantees (src/node-do/leases/README.md).
 *
 * A lease never expires early. Its TTL plus the skew allowance must pass between its start and the
 * time at which a committed expiry was appended to a log, less any forward jumps of clocks. The
 * start is the time at which the grant was appended, or at which a successful keep-alive was sent.
 * No keep-alive succeeds after a revocation is acknowledged. Eventually every lease expires, even
 * without requests.
 *
 * Each grant has its own ID. Attached keys are checked in lease-keys.ts.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type Command,
  CommandSchema,
  type LeaseExpire,
} from '../../../src/common/gen/command_pb.js';
import {
  LeaseKeepAliveRepliesSchema,
  LeaseKeepAliveSchema,
  MemberReplySchema,
  MemberRequestSchema,
} from '../../../src/common/gen/member_pb.js';
import type { LeaseGrantRequest } from '../../../src/common/gen/rpc_pb.js';
import type { MemberOp } from '../../../src/group/prepare.ts';
import { decodeBatch } from '../../../src/kv/common/batch.ts';
import { skewAllowanceMs } from '../../../src/node-do/leases/clock.ts';
import type { Entry } from '../../../src/raft/types.ts';
import type { Client } from './clients.ts';
import { LeaseKeys } from './lease-keys.ts';
import type { LeaseOp } from './plan.ts';
import type { Simulation } from './simulation.ts';

/** A time, and the sum of all forward clock jumps until then. */
interface Timestamp {
  readonly at: number;
  readonly ahead: number;
}

interface Expiry extends Timestamp {
  readonly entry: Entry;
  readonly id: bigint;
  readonly grant: bigint;
}

interface Renewal extends Timestamp {
  readonly ttl: number;
}

interface Grant extends Renewal {
  readonly entry: Entry;
  readonly id: bigint;
}

export class Leases {
  /** The sum of the forward clock jumps of all slots. */
  aheadMs = 0;
  private readonly simulation: Simulation;
  /** The leases that each client has requested. */
  private readonly requested = new Map<number, bigint[]>();
  /** Keyed by log entry. */
  private readonly grants = new Map<string, Grant>();
  private readonly expiries = new Map<string, Expiry>();
  private readonly renewals = new Map<bigint, Renewal[]>();
  private nextId = 1n;
  readonly keys: LeaseKeys;

  constructor(simulation: Simulation) {
    this.simulation = simulation;
    this.keys = new LeaseKeys(simulation, (id) => this.guaranteedMs(id));
  }

  async perform(client: Client, op: LeaseOp): Promise<void> {
    const own = this.requested.get(client.number) ?? [];
    const id = own.at(-1 - (op.dice % Math.max(1, Math.min(own.length, 3))));
    const count = (label: string) => this.simulation.count(`lease: ${label}`);
    if (op.op === 'grant' || id === undefined) {
      const outcome = await this.grant(client, op.op === 'grant' ? op.ttl : 2);
      count(typeof outcome === 'string' ? `grant ${outcome}` : 'granted');
    } else if (op.op === 'attach') count(await this.keys.attach(client, id));
    else if (op.op === 'look') count(await this.keys.checkKeys(client, id, op));
    else if (op.op === 'revoke') {
      const revoked = await this.revoke(client, id);
      if (!revoked) return;
      count('revoked');
      // A client's operations are sequential, and no other client knows this lease.
      if ((await this.keepAlive(client, id)) > 0)
        this.simulation.fail(`lease ${id} was kept alive after it was revoked`);
    } else count((await this.keepAlive(client, id)) > 0 ? 'kept alive' : 'not kept alive');
  }

  /** Returns the lease's ID if the grant was acknowledged. */
  async grant(client: Client, ttl: number): Promise<bigint | 'failed' | 'unknown'> {
    const id = this.nextId;
    this.nextId += 1n;
    this.requested.set(client.number, [...(this.requested.get(client.number) ?? []), id]);
    const timestamp = this.now();
    const value = { ID: id, TTL: BigInt(ttl) } as never;
    const outcome = await client.send('write', command({ case: 'leaseGrant', value }));
    if (typeof outcome === 'string') return outcome;
    this.recordRenewal(id, { ...timestamp, ttl });
    return id;
  }

  /** Returns whether the revocation was acknowledged. */
  async revoke(client: Client, id: bigint): Promise<boolean> {
    this.keys.mayEnd(id, 'revoked');
    const value = { ID: id } as never;
    const outcome = await client.send('write', command({ case: 'leaseRevoke', value }));
    const isRevoked = typeof outcome !== 'string';
    if (isRevoked) this.keys.ended(id);
    return isRevoked;
  }

  /** Returns the TTL in seconds, or 0 if no renewal was confirmed. */
  async keepAlive(client: Client, id: bigint): Promise<number> {
    const value = create(LeaseKeepAliveSchema, { ids: [id] });
    const outcome = await client.send('read', { case: 'leaseKeepAlive', value });
    if (typeof outcome === 'string') return 0;
    const { responses } = fromBinary(LeaseKeepAliveRepliesSchema, outcome);
    const ttl = Number(responses[0]?.TTL ?? 0n);
    // A lease that was never seen may still be granted.
    if (ttl === 0 && this.renewals.has(id)) this.keys.ended(id);
    return ttl;
  }

  /**
   * Records successful keep-alives among all requests from clients to members, including those for
   * locks. A renewal is binding even if its client has stopped waiting for the response.
   */
  observeKeepAlive(body: Uint8Array, requested: Promise<Uint8Array>): void {
    if (fromBinary(MemberRequestSchema, body).op.case !== 'leaseKeepAlive') return;
    const timestamp = this.now();
    const onReply = (reply: Uint8Array) => {
      const { outcome } = fromBinary(MemberReplySchema, reply);
      if (outcome.case !== 'response') return;
      for (const { ID, TTL } of fromBinary(LeaseKeepAliveRepliesSchema, outcome.value).responses)
        if (TTL > 0n) this.recordRenewal(ID, { ...timestamp, ttl: Number(TTL) });
    };
    requested.then(onReply, () => {});
  }

  private recordRenewal(id: bigint, renewal: Renewal): void {
    this.renewals.set(id, [...(this.renewals.get(id) ?? []), renewal]);
  }

  /** Returns how many more milliseconds the lease must last, unless it is revoked. */
  guaranteedMs(id: bigint): number {
    const { at, ahead } = this.now();
    const left = (this.renewals.get(id) ?? []).map(
      (begin) => guaranteedTtlMs(begin) - (at - begin.at + (ahead - begin.ahead)),
    );
    return Math.max(0, ...left);
  }

  /** Records entries that were appended to some log. Only a leader creates entries. */
  appended(entries: readonly Entry[], byLeader: boolean): void {
    for (const entry of entries) {
      const { index, term, payload } = entry;
      if (payload.type !== 'data') continue;
      for (const bytes of decodeBatch(payload.data).commands) {
        const { op } = fromBinary(CommandSchema, bytes);
        if (op.case !== 'leaseGrant' && op.case !== 'leaseExpire') continue;
        const name = `${index}/${term} ${Buffer.from(payload.data).toString('base64')}`;
        if (op.case === 'leaseGrant') this.recordGrant(name, entry, op.value);
        // A leader may create the same expiry again after a crash lost it.
        else if (byLeader || !this.expiries.has(`${name} ${op.value.id}`))
          this.recordExpiry(name, entry, op.value);
      }
    }
  }

  private recordGrant(name: string, entry: Entry, { ID, TTL }: LeaseGrantRequest): void {
    const key = `${name} ${ID}`;
    if (this.grants.has(key)) return;
    this.grants.set(key, { ...this.now(), ttl: Math.max(2, Number(TTL)), id: ID, entry });
  }

  private recordExpiry(name: string, entry: Entry, { id, grant }: LeaseExpire): void {
    this.expiries.set(`${name} ${id}`, { ...this.now(), id, grant, entry });
    this.keys.mayEnd(id, `expired ${entry.index}/${entry.term}`);
  }

  private now(): Timestamp {
    return { at: this.simulation.world.now, ahead: this.aheadMs };
  }

  /** Checks at the end of a run that no committed expiry came early. */
  checkExpiries(): void {
    const { committed } = this.simulation;
    const grants = [...this.grants.values()].filter(({ entry }) => committed.has(entry));
    const nameOf = (index: number | bigint, id: bigint) => `${index}/${id}`;
    const byName = new Map(grants.map((grant) => [nameOf(grant.entry.index, grant.id), grant]));
    for (const expiry of this.expiries.values()) {
      if (!committed.has(expiry.entry)) continue;
      this.simulation.count('lease: expired');
      const grant = byName.get(nameOf(expiry.grant, expiry.id));
      if (grant) this.checkNotEarly(expiry, grant, 'was granted');
      for (const renewal of this.renewals.get(expiry.id) ?? [])
        this.checkNotEarly(expiry, renewal, 'was kept alive');
    }
  }

  private checkNotEarly(expiry: Expiry, begin: Renewal, how: string): void {
    const lastedMs = expiry.at - begin.at + (expiry.ahead - begin.ahead);
    const earlyMs = Math.round(guaranteedTtlMs(begin) - lastedMs);
    if (earlyMs > 0)
      this.simulation.fail(
        `lease ${expiry.id} ${how} for ${begin.ttl} s and ended ${earlyMs} ms early`,
      );
  }
}

/** Clocks are read in whole milliseconds. */
function guaranteedTtlMs({ ttl }: Renewal): number {
  return ttl * 1_000 + skewAllowanceMs - 2;
}

function command(op: Command['op']): MemberOp {
  return { case: 'command', value: toBinary(CommandSchema, create(CommandSchema, { op })) };
}
