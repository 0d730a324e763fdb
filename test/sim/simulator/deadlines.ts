/**
 * Clients that put keys with a TTL, and read, compare and increment them around their deadlines.
 *
 * Punctuality is judged by the clocks that members actually read, so it is checked however wrong they are. Each
 * expiry is also a delete with an unknown outcome in the history, whose check finds a key that reappears.
 */
import { fromBinary } from '@bufbuild/protobuf';
import { get, put, range, remove, txn } from '../../../cli/linearizability/history.ts';
import { CommandSchema } from '../../../src/common/gen/command_pb.js';
import { TtlPutResponseSchema } from '../../../src/common/gen/expiry_pb.js';
import { IncrementedSchema } from '../../../src/common/gen/increment_pb.js';
import { deadlineOf } from '../../../src/common/keys/fixed-leases.ts';
import type { MemberOp } from '../../../src/group/prepare.ts';
import { encodeCommand } from '../../../src/node-do/commands.ts';
import { skewAllowanceMs } from '../../../src/node-do/leases/clock.ts';
import { Random } from '../../support/random.ts';
import { regressions } from '../regressions.ts';
import { Client } from './clients.ts';
import { groupOf } from './oracle.ts';
import { requestOf } from './requests.ts';
import type { Simulation } from './simulation.ts';
import type { Instance } from './slot.ts';

const clientNumbers = [71, 72];
const encoder = new TextEncoder();
const paths = ['router', 'member', 'member', 'condition', 'update', 'increment'] as const;

/** The clock readings during a request, of all leaders and of the followers that may serve it. */
interface Readings {
  mayServe: (slot: number) => boolean;
  earliest: number;
  /** Counts only leaders, and from the key's last put on. */
  latest: number;
}

export class Deadlines {
  private readonly simulation: Simulation;
  private readonly random: Random;
  private readonly readings: Readings[] = [];
  private writes = 0;

  constructor(simulation: Simulation) {
    this.simulation = simulation;
    this.random = new Random(simulation.plan.shape.seed + 0xdead_0000);
  }

  begin(): void {
    const { simulation } = this;
    // A seed that failed without deadlines keeps its run.
    const regression = regressions.find(({ seed }) => seed === simulation.plan.shape.seed);
    const isChosen = this.random.next() < 1 / 4;
    if (regression ? !regression.hasDeadlines : !isChosen) return;
    for (const number of clientNumbers)
      this.run(new Client(simulation, number)).catch((error) => simulation.fail(String(error)));
  }

  /** Called before and after each event of an instance, and in each turn. */
  observe(instance: Instance): void {
    for (const readings of this.readings) {
      const time = instance.wallTime();
      if (groupOf(instance)?.core.role === 'leader') {
        readings.earliest = Math.min(readings.earliest, time);
        readings.latest = Math.max(readings.latest, time);
      } else if (readings.mayServe(instance.slot.number))
        readings.earliest = Math.min(readings.earliest, time + skewAllowanceMs);
    }
  }

  private async run(client: Client): Promise<void> {
    const { random } = this;
    const readings = { mayServe: () => false, earliest: 0, latest: 0 };
    this.readings.push(readings);
    let key = '';
    let deadline: number | null = null;
    while (await this.pause(random.integer(50, 800))) {
      // After a put with an unknown outcome, the key's deadline is unknown too.
      if (deadline === null || random.next() < 0.5) key = `ttl${this.writes}`;
      const ttlMs = random.pick([100, 300, 900, 2_500]);
      deadline = await this.put(client, key, ttlMs, readings);
      for (let left = random.integer(0, 5); deadline !== null && left > 0; left -= 1)
        if (await this.pause(random.integer(0, ttlMs)))
          await this.look(client, key, deadline, readings);
    }
  }

  /** Returns whether the fault phase continues. */
  private async pause(ms: number): Promise<boolean> {
    const { simulation } = this;
    await new Promise<void>((resolve) => simulation.world.schedule(ms, resolve));
    return simulation.nowMs < simulation.plan.shape.chaosMs;
  }

  /** Returns the deadline, or null if the put was not acknowledged. */
  private async put(client: Client, key: string, ttlMs: number, readings: Readings) {
    const { simulation } = this;
    const { history, generations } = simulation;
    const text = String(1_000_000 + this.writes++);
    Object.assign(readings, {
      mayServe: () => false,
      earliest: Number.POSITIVE_INFINITY,
      latest: 0,
    });
    const pending = history.begin(client.number, put(key, text));
    const expiry = history.begin(`expiry of ${text}`, remove(key));
    const value = { key: encoder.encode(key), value: encoder.encode(text), ttlMs: BigInt(ttlMs) };
    const command = encodeCommand({ case: 'ttlPut', value });
    const outcome = await client.send('write', { case: 'command', value: command });
    if (outcome === 'failed') expiry.failed();
    if (typeof outcome === 'string') {
      pending[outcome]();
      return null;
    }
    const { header, lease } = fromBinary(TtlPutResponseSchema, outcome);
    pending.complete({
      revision: Number(header?.revision),
      servedBy: simulation.serverOf(header?.clusterId ?? 0n, header?.memberId ?? 0n, generations),
      succeeded: true,
      answers: [{ kind: 'put' }],
    });
    simulation.markedReads.afterWrite();
    const deadline = deadlineOf(String(lease));
    if (deadline < readings.earliest + ttlMs || deadline > readings.latest + ttlMs)
      this.fail(`the deadline of ${key} does not follow from any leader's clock`);
    return deadline;
  }

  private async look(client: Client, key: string, deadline: number, readings: Readings) {
    const { random, simulation } = this;
    const path = random.pick(paths);
    const slot = path === 'member' ? random.pick([...simulation.slots.keys()]) : 0;
    // The router reads from a follower with local reads, and while it searches for the leader.
    client.calledSlots.clear();
    readings.mayServe = (other) =>
      path === 'router'
        ? simulation.plan.shape.hasReadLeases || client.calledSlots.has(other)
        : other === slot;
    readings.earliest = Number.POSITIVE_INFINITY;
    const exists = await this.exists(client, key, path, slot);
    if (exists === null) return;
    simulation.count(`deadlines: ${path} finds ${exists ? 'the key' : 'nothing'}`);
    if (exists && readings.earliest >= deadline)
      this.fail(`${key} is seen ${readings.earliest - deadline} ms after its deadline (${path})`);
    if (!exists && readings.latest < deadline)
      this.fail(`${key} is gone ${deadline - readings.latest} ms before its deadline (${path})`);
  }

  /** Returns null if the request has failed. */
  private async exists(client: Client, key: string, path: (typeof paths)[number], slot: number) {
    if (path === 'increment') {
      // It always exceeds its limit, so it writes nothing.
      const increments = [{ key: encoder.encode(key), by: 1n, max: 0n, ttlMs: 100n }];
      const value = encodeCommand({ case: 'update', value: { increments } });
      const outcome = await client.write({ case: 'command', value });
      if (typeof outcome === 'string') return null;
      return fromBinary(IncrementedSchema, outcome).counters.some(({ value }) => value > 0n);
    }
    const condition = txn({
      compares: [{ key, target: 'modRevision', relation: '=', operand: 0 }],
      success: [{ kind: 'delete', key: 'ttl' }],
      failure: [{ kind: 'get', key }],
    });
    const isRead = path === 'router' || path === 'member';
    const call = isRead ? this.random.pick([get(key), range(key, `${key}!`)]) : condition;
    const op = path === 'update' ? asUpdate(requestOf(call)) : requestOf(call);
    client.usesFastPath = this.random.next() < 0.5;
    const done = await client.record(call, path === 'member' ? 'here' : 'router', slot, op);
    if (typeof done === 'string') return null;
    return done.answers.some((answer) => 'found' in answer && answer.found.length > 0);
  }

  /** A recovery loses whatever the survivor lacked, so nothing is guaranteed afterward. */
  private fail(violation: string): void {
    const { groups, recovery } = this.simulation;
    if (!groups.isRecovered && !recovery.isPending) this.simulation.fail(violation);
  }
}

function asUpdate(request: MemberOp): MemberOp {
  const op = request.case === 'command' ? fromBinary(CommandSchema, request.value).op : null;
  if (op?.case !== 'txn') throw new Error('not a transaction');
  return { case: 'command', value: encodeCommand({ case: 'update', value: { txn: op.value } }) };
}
