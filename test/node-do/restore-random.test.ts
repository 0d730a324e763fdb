/**
 * Interleaves restore attempts at random with each other, group creation, crashes and unresponsive
 * slots. The tenant is created once, with all of one snapshot or none of it.
 */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { RestoreReply_Outcome as Outcome } from '../../src/common/gen/backup_pb.js';
import { begin, chunk, commit, open, readAll, send, step } from '../sim/backup.ts';
import { Cluster } from '../sim/cluster.ts';
import { get, hashAt, put, putOp, startCluster } from '../sim/support.ts';
import { numberFromEnvironment, scaled } from '../support/settings.ts';

const anyEvent = fc.oneof(
  {
    weight: 24,
    arbitrary: fc.record({ case: fc.constant('next' as const), at: fc.nat({ max: 1 }) }),
  },
  {
    weight: 2,
    arbitrary: fc.record({ case: fc.constant('begin' as const), at: fc.nat({ max: 1 }) }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ case: fc.constant('repeat' as const), at: fc.nat({ max: 1 }) }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      case: fc.constant('silent' as const),
      at: fc.integer({ min: 2, max: 5 }),
    }),
  },
  { weight: 2, arbitrary: fc.constant({ case: 'crash' as const, at: 0 }) },
  { weight: 1, arbitrary: fc.constant({ case: 'request' as const, at: 0 }) },
  { weight: 1, arbitrary: fc.constant({ case: 'minute' as const, at: 0 }) },
);

interface Snapshot {
  readonly name: string;
  readonly chunks: readonly Uint8Array[];
  readonly hash: string;
}

/** Returns snapshots of two tenants with different keys, each of several chunks. */
async function snapshots(): Promise<Snapshot[]> {
  const value = 'x'.repeat(200_000);
  const found: Snapshot[] = [];
  for (const name of ['a', 'b']) {
    const from = await startCluster({ size: 1 });
    for (let n = 0; n < 3; n += 1) await put(from, 1, `${name}${n}`, value);
    const chunks = await readAll(from, await open(from));
    found.push({ name, chunks, hash: hashAt(from, 1) });
  }
  return found;
}

class Attempts {
  readonly cluster = new Cluster({ size: 1 });
  private readonly sources: readonly Snapshot[];
  /** Each attempt's next step. 0 means that it has to begin. */
  private readonly next = [0, 0];
  private readonly ids = ['', ''];
  private started = 0;
  private unresponsive = 0;
  /** The snapshot that the group was created from, or null if it was created empty. */
  private founder: (Snapshot & { readonly id: string }) | null | undefined;

  constructor(sources: readonly Snapshot[]) {
    this.sources = sources;
    this.cluster.drop = ({ to, path }) => path === 'birth' && to === this.unresponsive;
  }

  async take({ case: kind, at }: { case: string; at: number }): Promise<void> {
    const { cluster } = this;
    const { unresponsive } = this;
    if (kind === 'crash') cluster.stop(1, 'crash');
    else if (kind === 'silent') this.unresponsive = at;
    else if (kind === 'minute') await cluster.world.pass(61_000);
    else if (kind === 'request') await this.request();
    else await this.attempt(kind, at);
    // A slot stays unresponsive for one event.
    if (unresponsive !== 0) this.unresponsive = 0;
    await this.check();
  }

  private async request(): Promise<void> {
    const { outcome } = await this.cluster.world.settle(this.cluster.request(1, putOp('own', '1')));
    if (outcome.case === 'response' && this.founder === undefined) this.founder = null;
  }

  private async attempt(kind: string, at: number): Promise<void> {
    const { chunks } = this.sources[at] as Snapshot;
    const last = chunks.length + 1;
    if (kind === 'begin') this.next[at] = 0;
    if (kind === 'repeat') this.next[at] = Math.max(0, (this.next[at] ?? 0) - 1);
    const number = Math.min(this.next[at] ?? 0, last);
    const data = chunks[number - 1] ?? new Uint8Array();
    const nextStep =
      number === 0 ? begin : number === last ? commit(last - 1) : chunk(number - 1, data);
    // Beginning again starts a new attempt.
    if (number === 0) this.ids[at] = this.freshId();
    const id = this.ids[at] ?? '';
    const { outcome } = await step(this.cluster, id, nextStep);
    // An unreachable slot comes back eventually, but a forgotten attempt has to begin again.
    if (outcome === Outcome.DONE) this.next[at] = number + 1;
    else if (outcome === Outcome.FORGOTTEN) this.next[at] = 0;
    else expect([Outcome.BORN, Outcome.UNREACHABLE]).toContain(outcome);
    if (nextStep.case !== 'commit' || outcome !== Outcome.DONE) return;
    this.founder ??= { ...(this.sources[at] as Snapshot), id };
    expect(this.founder.id).toBe(id);
  }

  private freshId(): string {
    this.started += 1;
    return this.started.toString(16).padStart(16, '0');
  }

  private async check(): Promise<void> {
    const { cluster, founder } = this;
    expect(cluster.aborts).toEqual([]);
    const { born: isBorn, groupId, revision } = cluster.status(1);
    expect(isBorn).toBe(founder !== undefined);
    if (founder) {
      expect(groupId).toBe(founder.id);
      expect(await get(cluster, 1, `${founder.name}2`)).not.toBeNull();
      if (revision === 5) expect(hashAt(cluster, 1)).toBe(founder.hash);
    } else if (isBorn)
      for (const key of ['a0', 'b0']) expect(await get(cluster, 1, key)).toBeNull();
  }

  /** Unfinished attempts must not block a new one. */
  async finish(): Promise<void> {
    this.unresponsive = 0;
    if (this.founder !== undefined) return;
    const sources = this.sources[0] as Snapshot;
    const { chunks } = sources;
    const id = this.freshId();
    await send(this.cluster, id, chunks);
    expect((await step(this.cluster, id, commit(chunks.length))).outcome).toBe(Outcome.DONE);
    this.founder = { ...sources, id };
    await this.check();
  }
}

test('a tenant is created once, with all of one snapshot or none of any', {
  tags: ['long', 'scaled'],
}, async () => {
  const sources = await snapshots();
  await fc.assert(
    fc.property(fc.array(anyEvent, { minLength: 10, maxLength: 60 }), async (events) => {
      const attempts = new Attempts(sources);
      for (const event of events) await attempts.take(event);
      await attempts.finish();
    }),
    { numRuns: numberFromEnvironment('RESTORE_RUNS', scaled(40)) },
  );
});
