/**
 * Counters in the linearizability check. Each increment of a key adds a different power of two, so a value is the
 * set of increments that it includes. That turns each increment into an operation that the checker knows: a put of
 * the sum, on the condition that the key holds the sum without it.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type Call,
  type Compare,
  History,
  isCompleted,
  type Operation,
  put,
  txn,
} from '../../../cli/linearizability/history.ts';
import { CommandSchema } from '../../../src/common/gen/command_pb.js';
import { IncrementedSchema } from '../../../src/common/gen/increment_pb.js';
import { Random } from '../../support/random.ts';
import { regressions } from '../regressions.ts';
import type { Client } from './clients.ts';
import type { Simulation } from './simulation.ts';

/** A counter has 53 bits. */
const incrementsPerKey = 50;

interface Increment {
  readonly key: string;
  readonly by: bigint;
  /** The value that the client received. */
  returned?: bigint;
}

export class Counters {
  readonly areUsed: boolean;
  /** Like a rate limiter's. The group then adopts rules 18, and leaves all its transactions unsaved. */
  private readonly areInTransactions: boolean;
  private readonly simulation: Simulation;
  private readonly increments = new Map<Call, Increment>();

  constructor(simulation: Simulation, seed: number) {
    this.simulation = simulation;
    // With this salt, the seeds that were in regressions.ts before counters existed run as they
    // did.
    const draw = new Random(seed + 0xc000_17ed).next();
    const regression = regressions.find((item) => item.seed === seed);
    this.areInTransactions = regression
      ? (regression.hasCountersInTransactions ?? false)
      : draw >= 3 / 4;
    this.areUsed = draw < 1 / 8 || this.areInTransactions;
  }

  async increment(client: Client): Promise<void> {
    const { simulation, increments } = this;
    // Range reads include these keys.
    const key = `counter${Math.floor(increments.size / incrementsPerKey)}`;
    const by = 1n << BigInt(increments.size % incrementsPerKey);
    const increment: Increment = { key, by };
    const call = put(key, `+${by}`);
    increments.set(call, increment);
    const pending = simulation.history.begin(client.number, call);
    const { generations } = simulation;
    const command = create(CommandSchema, { op: this.opOf(new TextEncoder().encode(key), by) });
    const outcome = await client.write({
      case: 'command',
      value: toBinary(CommandSchema, command),
    });
    simulation.count(`counter: ${typeof outcome === 'string' ? outcome : 'ok'}`);
    if (outcome === 'failed') return pending.failed();
    if (outcome === 'unknown') return pending.unknown();
    const { header, counters } = fromBinary(IncrementedSchema, outcome);
    increment.returned = counters[0]?.value ?? 0n;
    simulation.trace(() => `client ${client.number}: ${key} + ${by} = ${increment.returned}`);
    pending.complete({
      revision: Number(header?.revision),
      servedBy: simulation.serverOf(header?.clusterId ?? 0n, header?.memberId ?? 0n, generations),
      succeeded: true,
      answers: [{ kind: 'put' }],
    });
  }

  private opOf(key: Uint8Array, by: bigint) {
    const increments = [{ key, by }];
    if (!this.areInTransactions) return { case: 'increment', value: { increments } } as const;
    const txn = { success: [{ request: { case: 'requestPut' as const, value: { key } } }] };
    return { case: 'update', value: { increments, txn, allOrNothing: true } } as const;
  }

  /** The same history, with each increment as a conditional put. */
  resolve(history: History): History {
    if (this.increments.size === 0) return history;
    const sums = this.sumsIn(history.operations);
    const resolved = new History(() => 0);
    for (const operation of history.operations) {
      const increment = this.increments.get(operation.call);
      const sum = increment && sums.get(increment);
      const call = increment && sum !== undefined ? putOf(increment, sum) : operation.call;
      resolved.operations.push({ ...operation, call });
    }
    return resolved;
  }

  /**
   * Returns the value that each increment produced. An increment with an unknown outcome took
   * effect if a value that some client saw includes it. If several took effect between two such
   * values, the order in which they began is always a possible one.
   */
  private sumsIn(operations: readonly Operation[]): Map<Increment, bigint> {
    const sums = new Map<Increment, bigint>();
    const unknown = new Set<Increment>();
    const seen: { readonly key: string; readonly value: bigint }[] = [];
    for (const operation of operations) {
      const increment = this.increments.get(operation.call);
      if (increment && operation.outcome.type === 'unknown') unknown.add(increment);
      if (!isCompleted(operation)) continue;
      if (increment?.returned !== undefined) {
        const { key, by, returned } = increment;
        sums.set(increment, returned);
        seen.push({ key, value: returned - by }, { key, value: returned });
      }
      for (const result of operation.outcome.answers)
        for (const { key, value } of 'found' in result ? result.found : [])
          if (key.startsWith('counter')) seen.push({ key, value: BigInt(value) });
    }
    const reached = new Map<string, bigint>();
    for (const { key, value } of seen.sort((a, b) => Number(a.value - b.value))) {
      let sum = reached.get(key) ?? 0n;
      for (const increment of unknown) {
        if (increment.key !== key || (value & increment.by) === 0n) continue;
        sum += increment.by;
        sums.set(increment, sum);
        unknown.delete(increment);
      }
      reached.set(key, value);
    }
    return sums;
  }
}

function putOf({ key, by }: Increment, sum: bigint): Call {
  const compare: Compare =
    sum === by
      ? { key, target: 'modRevision', relation: '=', operand: 0 }
      : { key, target: 'value', relation: '=', operand: String(sum - by) };
  return txn({ compares: [compare], success: [{ kind: 'put', key, value: String(sum) }] });
}
