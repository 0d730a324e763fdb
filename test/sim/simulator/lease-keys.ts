/**
 * Checks the keys that are attached to leases: all of them exist while the lease does, and they are
 * deleted atomically with it.
 *
 * Each key belongs to one lease of one client, which puts its keys one after another. The end of a
 * lease writes a revision that no client requested, so the history gets a write with an unknown
 * outcome for each.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import { put, range, txn } from '../../../cli/linearizability/history.ts';
import { CommandSchema } from '../../../src/common/gen/command_pb.js';
import { PutRequestSchema } from '../../../src/common/gen/rpc_pb.js';
import type { MemberOp } from '../../../src/group/prepare.ts';
import type { Client } from './clients.ts';
import type { LeaseOp } from './plan.ts';
import type { Simulation } from './simulation.ts';

interface Attached {
  /** Every key that was ever put with the lease, in order. */
  readonly keys: string[];
  /** The keys whose puts were acknowledged. */
  readonly acknowledged: Set<string>;
  /** Whether a revocation was requested. */
  isRevoked: boolean;
  /** Whether a response has shown that the lease is gone. */
  isOver: boolean;
}

const encoder = new TextEncoder();

export class LeaseKeys {
  private readonly simulation: Simulation;
  private readonly guaranteedMs: (id: bigint) => number;
  private readonly leases = new Map<bigint, Attached>();

  /** `guaranteedMs` returns how much longer a lease must last, unless it is revoked. */
  constructor(simulation: Simulation, guaranteedMs: (id: bigint) => number) {
    this.simulation = simulation;
    this.guaranteedMs = guaranteedMs;
  }

  async attach(client: Client, id: bigint): Promise<string> {
    const { keys, acknowledged } = this.of(id);
    const key = `${prefixOf(id)}${String(keys.length).padStart(3, '0')}`;
    this.recordKey(id, key);
    const done = await client.record(put(key, key), 'router', 0, leasedPut(key, id));
    if (typeof done === 'string') return `key ${done}`;
    acknowledged.add(key);
    if (this.of(id).isOver) this.fail(`a key was attached to lease ${id}, which is over`);
    return 'key attached';
  }

  async checkKeys(client: Client, id: bigint, { via, place: slot }: LeaseOp & { op: 'look' }) {
    const attached = this.of(id);
    const known = [...attached.acknowledged];
    const isSerializable = via === 'serializable';
    const call = range(prefixOf(id), `l${id}0`, { serializable: isSerializable });
    const done = await client.record(call, via, slot);
    if (typeof done === 'string') return `look ${done}`;
    const [result] = done.answers;
    const found = new Set(result?.kind === 'range' ? result.found.map(({ key }) => key) : []);
    const newest = [...found].sort().at(-1) ?? '';
    const missing = known.filter((key) => !found.has(key));
    const isGone = found.size === 0 && known.length > 0;
    // A stale state may lack the latest keys, but cannot have a later key without an earlier one.
    const lost = isSerializable ? missing.filter((key) => key < newest) : missing;
    if (!isGone && lost.length > 0)
      this.fail(`of the keys of lease ${id} ${lost.join()} are gone and ${newest} is there`);
    if (isSerializable) return 'look';
    if (attached.isOver && found.size > 0) this.fail(`lease ${id} is over, and ${newest} is there`);
    if (!isGone) return 'look';
    const guaranteedMs = this.guaranteedMs(id);
    if (!attached.isRevoked && guaranteedMs > 0)
      this.fail(`the keys of lease ${id} are gone, which lives for ${guaranteedMs} ms more`);
    this.ended(id);
    return 'look at nothing';
  }

  /** Records a key that is put once with the lease, possibly by another module. */
  recordKey(id: bigint, key: string): void {
    const { keys, isRevoked } = this.of(id);
    keys.push(key);
    // A revocation that was requested before this put may take effect after it.
    if (isRevoked) this.mayEnd(id, 'revoked');
  }

  /** Records that the lease may end once for this reason, at any time from now on. */
  mayEnd(id: bigint, reason: string): void {
    const attached = this.of(id);
    if (reason === 'revoked') attached.isRevoked = true;
    if (attached.keys.length === 0) return;
    const success = attached.keys.map((key) => ({ kind: 'delete' as const, key }));
    const { history } = this.simulation;
    history.begin(`lease ${id} ${reason} ${history.operations.length}`, txn({ success }));
  }

  ended(id: bigint): void {
    this.of(id).isOver = true;
  }

  private of(id: bigint): Attached {
    const known = this.leases.get(id);
    if (known) return known;
    const fresh = { keys: [], acknowledged: new Set<string>(), isRevoked: false, isOver: false };
    this.leases.set(id, fresh);
    return fresh;
  }

  /** A recovery loses whatever the survivor lacked, so nothing is guaranteed afterward. */
  private fail(violation: string): void {
    const { groups, recovery } = this.simulation;
    if (!groups.isRecovered && !recovery.isPending) this.simulation.fail(violation);
  }
}

function prefixOf(id: bigint): string {
  return `l${id}/`;
}

function leasedPut(text: string, lease: bigint): MemberOp {
  const key = encoder.encode(text);
  const value = create(PutRequestSchema, { key, value: key, lease });
  const op = { case: 'put', value } as const;
  return { case: 'command', value: toBinary(CommandSchema, create(CommandSchema, { op })) };
}
