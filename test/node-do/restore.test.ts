/**
 * Restoring a tenant from a snapshot, which creates it in the last step or not at all
 * (docs/operate/backups.md).
 */
import { create } from '@bufbuild/protobuf';
import { beforeAll, describe, expect, it } from 'vitest';
import {
  RestoreReply_Outcome as Outcome,
  type RestoreRequest,
} from '../../src/common/gen/backup_pb.js';
import {
  ChangeMembershipSchema,
  type MemberRequest,
  Redirect_Reason,
} from '../../src/common/gen/member_pb.js';
import { drain } from '../../src/kv/reads/range.ts';
import { openMachine } from '../../src/node-do/storage/open-machine.ts';
import { abandon, begin, chunk, commit, open, readAll, send, step } from '../sim/backup.ts';
import { Cluster } from '../sim/cluster.ts';
import {
  get,
  getOp,
  grant,
  hashAt,
  hasLease,
  put,
  putOp,
  startCluster,
  timeUntilExpiry,
} from '../sim/support.ts';

const id = '00112233445566aa';
const other = 'aa66554433221100';
/** More than fits into one chunk. */
const value = 'x'.repeat(100_000);

let chunks: Uint8Array[];
let hash: string;
let keys: number;

beforeAll(async () => {
  const from = await startCluster({ size: 1 });
  for (let n = 0; n < 8; n += 1) await put(from, 1, `k${n}`, value);
  await grant(from, 1, 7n, 60);
  chunks = await readAll(from, await open(from));
  hash = hashAt(from, 1);
  keys = keysAt(from, 1);
  expect(chunks.length).toBeGreaterThan(2);
});

/** The hash of all keys with their values and revisions. */
function keysAt(cluster: Cluster, slot: number): number {
  const hashed = drain(openMachine(cluster.sql(slot)).keysHash(0n));
  if (!hashed.ok) throw new Error(hashed.error);
  return hashed.response.hash;
}

function changeTo(voters: number[]): MemberRequest['op'] {
  const change = create(ChangeMembershipSchema, { voters, stepwise: true });
  return { case: 'changeMembership', value: change };
}

async function outcomeOf(
  cluster: Cluster,
  attempt: string,
  restoreStep: RestoreRequest['step'],
): Promise<Outcome> {
  return (await step(cluster, attempt, restoreStep)).outcome;
}

describe('a restore whose Worker has stopped', () => {
  it('deletes its data after an hour, without any request', async () => {
    const cluster = new Cluster();
    // Each chunk restarts the hour, and a restart does not shorten it.
    await send(cluster, id, chunks.slice(0, -1), async () => {
      cluster.stopAll();
      await cluster.world.pass(50 * 60_000);
    });
    const rows = () => Number(cluster.sql(1).first('SELECT count(*) FROM kv_history_next')?.[0]);
    expect(rows()).toBeGreaterThan(0);
    await cluster.world.pass(20 * 60_000);
    expect(rows()).toBe(0);
    expect(cluster.hasAlarm(1)).toBe(false);
  });
});

describe('a tenant that is restored from a snapshot', () => {
  it('has the saved state on every member that joins, and continues from there', {
    tags: 'long',
  }, async () => {
    const cluster = new Cluster();
    await send(cluster, id, chunks);
    const reply = await step(cluster, id, commit(chunks.length));
    expect(reply).toMatchObject({ outcome: Outcome.DONE, revision: 11n });
    expect(cluster.status(1)).toMatchObject({ groupId: id, role: 'leader', voters: [1] });
    expect(hashAt(cluster, 1)).toBe(hash);
    const changed = cluster.request(1, changeTo([1, 2, 3]), { timeoutMs: 30_000 });
    expect((await cluster.world.settle(changed)).outcome.case).toBe('response');
    await cluster.world.pass(1_000);
    // The audit log records the change of members, so the state has one more record than was saved.
    expect(keysAt(cluster, 1)).toBe(keys);
    for (const slot of [2, 3]) {
      expect(keysAt(cluster, slot)).toBe(keys);
      expect(hashAt(cluster, slot)).toBe(hashAt(cluster, 1));
    }
    expect(await put(cluster, 1, 'k1', 'on')).toBe(12);
    cluster.stop(1, 'crash');
    cluster.drop = ({ to }) => to === 1;
    expect(await get(cluster, 2, 'k2', { suspectTerm: 0n })).toBe(value);
    expect(cluster.aborts).toEqual([]);
  });

  it('does not exist before the last step, and is complete despite crashes between steps', async () => {
    const cluster = new Cluster({ size: 1 });
    await send(cluster, id, chunks, () => {
      expect(cluster.status(1)).toMatchObject({ born: false, groupId: null });
      cluster.stop(1, 'crash');
    });
    expect(await outcomeOf(cluster, id, commit(chunks.length))).toBe(Outcome.DONE);
    cluster.stop(1, 'crash');
    expect(await get(cluster, 1, 'k7')).toBe(value);
    expect(hashAt(cluster, 1)).toBe(hash);
  });

  it('accepts each chunk once and in order, and commits all of them or none', async () => {
    const cluster = new Cluster({ size: 1 });
    await step(cluster, id, begin);
    const [first = new Uint8Array(), second = new Uint8Array()] = chunks;
    expect(await outcomeOf(cluster, id, chunk(1, second))).toBe(Outcome.FORGOTTEN);
    expect(await outcomeOf(cluster, id, chunk(0, first))).toBe(Outcome.DONE);
    expect(await outcomeOf(cluster, id, chunk(0, first))).toBe(Outcome.DONE);
    expect(await outcomeOf(cluster, id, chunk(2, second))).toBe(Outcome.FORGOTTEN);
    for (const count of [0, 2, chunks.length])
      expect(await outcomeOf(cluster, id, commit(count))).not.toBe(Outcome.DONE);
    expect(cluster.status(1).born).toBe(false);
    for (const [number, data] of chunks.entries())
      if (number > 0) expect(await outcomeOf(cluster, id, chunk(number, data))).toBe(Outcome.DONE);
    expect(await outcomeOf(cluster, id, commit(chunks.length))).toBe(Outcome.DONE);
    expect(hashAt(cluster, 1)).toBe(hash);
  });

  it('accepts several chunks at once, even while the same ones are still being written', async () => {
    const cluster = new Cluster({ size: 1 });
    await step(cluster, id, begin);
    const value = { $typeName: 'quorate.v1.RestoreChunk' as const, number: 0, data: chunks };
    const twice = [1, 2].map(() => step(cluster, id, { case: 'chunk', value }));
    for (const { outcome } of await Promise.all(twice)) expect(outcome).toBe(Outcome.DONE);
    expect(await outcomeOf(cluster, id, commit(chunks.length))).toBe(Outcome.DONE);
    expect(hashAt(cluster, 1)).toBe(hash);
  });

  it('rejects invalid chunks', async () => {
    const cluster = new Cluster({ size: 1 });
    await step(cluster, id, begin);
    const [first = new Uint8Array()] = chunks;
    for (const data of [new TextEncoder().encode('no chunk'), chunks[1] ?? first, new Uint8Array()])
      expect(await outcomeOf(cluster, id, chunk(0, data))).toBe(Outcome.UNREADABLE);
    await step(cluster, id, chunk(0, first));
    // This chunk would write the rows of the first one again.
    expect(await outcomeOf(cluster, id, chunk(1, first))).toBe(Outcome.UNREADABLE);
    await send(cluster, other, chunks);
    expect(await outcomeOf(cluster, other, commit(chunks.length))).toBe(Outcome.DONE);
    expect(hashAt(cluster, 1)).toBe(hash);
    expect(cluster.aborts).toEqual([]);
  });

  it('is created once even if the last step is repeated', async () => {
    const cluster = new Cluster({ size: 1 });
    await send(cluster, id, chunks);
    await step(cluster, id, commit(chunks.length));
    const revision = await put(cluster, 1, 'later', '1');
    const again = await step(cluster, id, commit(chunks.length));
    expect(again).toMatchObject({ outcome: Outcome.DONE, revision: BigInt(revision) });
    expect(await get(cluster, 1, 'later')).toBe('1');
    expect(await outcomeOf(cluster, other, commit(chunks.length))).toBe(Outcome.BORN);
  });

  it('gives every lease its full TTL again', { tags: 'long' }, async () => {
    const from = await startCluster({ size: 1 });
    await grant(from, 1, 7n, 60);
    await from.world.pass(50_000);
    const aged = await readAll(from, await open(from));
    const cluster = new Cluster({ size: 1 });
    await send(cluster, id, aged);
    await step(cluster, id, commit(aged.length));
    expect(hasLease(cluster, 1, 7n)).toBe(true);
    expect(await timeUntilExpiry(cluster, 1, 7n, 90_000)).toBeGreaterThan(58_000);
    expect(await get(cluster, 1, 'lease 7')).toBeNull();
  });
});

describe('a restore is refused', () => {
  const expectRefused = async (cluster: Cluster, outcome: Outcome) => {
    expect(await outcomeOf(cluster, id, begin)).toBe(outcome);
    for (const restoreStep of [
      chunk(0, chunks[0] ?? new Uint8Array()),
      commit(chunks.length),
      abandon,
    ])
      expect(await outcomeOf(cluster, id, restoreStep)).not.toBe(Outcome.DONE);
  };

  it.each([1, 3] as const)('if a group of %i exists', async (size) => {
    const cluster = await startCluster({ size });
    await expectRefused(cluster, Outcome.BORN);
    expect(await get(cluster, 1, 'a')).toBe('1');
  });

  it('if slot 1 was wiped but its group still exists', async () => {
    const cluster = await startCluster();
    cluster.wipe(1);
    await expectRefused(cluster, Outcome.BORN);
  });

  it('if a group has moved to other slots', async () => {
    const cluster = await startCluster();
    const moved = cluster.request(1, changeTo([4, 5, 6]), { timeoutMs: 30_000 });
    await cluster.world.settle(moved);
    await cluster.world.pass(30_000);
    await expectRefused(cluster, Outcome.BORN);
    cluster.wipe(1);
    await expectRefused(cluster, Outcome.BORN);
  });

  it('while a founding slot is unresponsive, and succeeds once it responds', async () => {
    const cluster = new Cluster({ size: 1 });
    cluster.drop = ({ to, path }) => path === 'birth' && to === 5;
    await expectRefused(cluster, Outcome.UNREACHABLE);
    cluster.drop = () => false;
    await send(cluster, id, chunks);
    cluster.drop = ({ to, path }) => path === 'birth' && to === 4;
    expect(await outcomeOf(cluster, id, commit(chunks.length))).toBe(Outcome.UNREACHABLE);
    expect(cluster.status(1).born).toBe(false);
    cluster.drop = () => false;
    expect(await outcomeOf(cluster, id, commit(chunks.length))).toBe(Outcome.DONE);
  });

  it('if a group was created in the meantime, even while the slots were being queried', async () => {
    const cluster = new Cluster({ size: 1 });
    await send(cluster, id, chunks);
    // A new instance does not know that a restore is in progress.
    cluster.stop(1, 'crash');
    const birth = cluster.request(1, putOp('a', '1'));
    const committed = step(cluster, id, commit(chunks.length));
    const outcomes = [(await cluster.world.settle(birth)).outcome.case, (await committed).outcome];
    const restored = outcomes[1] === Outcome.DONE;
    expect([Outcome.DONE, Outcome.BORN]).toContain(outcomes[1]);
    expect(await get(cluster, 1, 'k1')).toBe(restored ? value : null);
    expect(cluster.status(1).revision).toBe(restored ? 12 : 2);
    expect(cluster.aborts).toEqual([]);
  });
});

describe('a restore attempt', () => {
  it('blocks the creation of an empty group for a minute after its last step', async () => {
    const cluster = new Cluster({ size: 1 });
    await send(cluster, id, chunks.slice(0, 2));
    const pending = await cluster.world.settle(cluster.request(1, getOp('a')));
    expect(pending.outcome.value).toMatchObject({ reason: Redirect_Reason.NO_LEADER });
    await cluster.world.pass(61_000);
    expect(await put(cluster, 1, 'a', '1')).toBe(2);
    expect(await outcomeOf(cluster, id, chunk(2, chunks[2] ?? new Uint8Array()))).toBe(
      Outcome.BORN,
    );
    expect(await get(cluster, 1, 'k1')).toBeNull();
  });

  it('is discarded when another one begins', async () => {
    const cluster = new Cluster({ size: 1 });
    await send(cluster, id, chunks);
    await send(cluster, other, chunks.slice(0, 1));
    const second = chunk(1, chunks[1] ?? new Uint8Array());
    expect(await outcomeOf(cluster, id, second)).toBe(Outcome.FORGOTTEN);
    expect(await outcomeOf(cluster, id, commit(chunks.length))).toBe(Outcome.FORGOTTEN);
    for (const [number, data] of chunks.entries()) await step(cluster, other, chunk(number, data));
    expect(await outcomeOf(cluster, other, commit(chunks.length))).toBe(Outcome.DONE);
    expect(cluster.status(1).groupId).toBe(other);
    expect(hashAt(cluster, 1)).toBe(hash);
  });

  it('that is abandoned leaves no rows, and the slot stays usable', async () => {
    const cluster = new Cluster({ size: 1 });
    await send(cluster, id, chunks);
    expect(await outcomeOf(cluster, id, abandon)).toBe(Outcome.DONE);
    for (const table of [
      'kv_history',
      'kv_history_next',
      'kv_page_next',
      'kv_lease_1',
      'kv_reception',
    ])
      expect(cluster.sql(1).all(`SELECT 1 FROM ${table}`)).toEqual([]);
    expect(await outcomeOf(cluster, id, commit(chunks.length))).toBe(Outcome.FORGOTTEN);
    expect(await put(cluster, 1, 'a', '1')).toBe(2);
    expect(await get(cluster, 1, 'k1')).toBeNull();
  });
});
