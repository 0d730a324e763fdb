/** Procedures on busy keys: beside other writers, and when calls have to wait. */
import { create } from '@bufbuild/protobuf';
import { expect } from 'vitest';
import { type ClientEvent, procedure, type Transaction } from '../../../client/index.ts';
import { PutRequestSchema } from '../../../src/common/gen/rpc_pb.js';
import { boundsOf } from '../../../src/kv/common/bounds.ts';
import { encodeCommand } from '../../../src/node-do/commands.ts';
import type { RunningMember } from '../../../src/node-do/member/running-member.ts';
import { WriteHolds } from '../../../src/node-do/service/write-holds.ts';
import { Listing } from '../../../src/router/procedures/listing.ts';
import type { Instance } from '../../sim/cluster.ts';
import { runningMemberOf } from '../../sim/deployment/sites.ts';
import {
  add,
  any,
  numberAt,
  sorted,
  state,
  transactionsOf,
  upTo,
  version,
  withDistantQuorum,
} from './procedure-kit.ts';
import { all, timed, type VirtualTenant } from './virtual.ts';

/** Calls `write` 100 times a second, for a second, and returns the time of each call. */
const stream = (tenant: VirtualTenant, write: (n: number) => Promise<unknown>) =>
  all(100, (n) => tenant.sleep(10 * n).then(() => timed(() => write(n))));

for (const once of [true, false])
  withDistantQuorum(
    `a call collects a counter beside frequent increments, with once: ${once}`,
    async (tenant) => {
      const db = tenant.client({ once });
      state.chosen = async (tx) => {
        state.runs += 1;
        const count = await numberAt(tx, 'hits');
        tx.put('hits', 0);
        return count;
      };
      const increments = stream(tenant, () => db.increment('hits'));
      const counts = await all(5, (n) => tenant.sleep(100 + 150 * n).then(() => any(db)));
      expect(Math.max(...(await increments))).toBeLessThan(120);
      const collected = counts.reduce((sum: number, count) => sum + Number(count), 0);
      expect(collected + (await tenant.numberAt('hits'))).toBe(100);
      expect([state.runs <= 10, transactionsOf(tenant), tenant.warnings]).toEqual([true, [], []]);
    },
  );

withDistantQuorum(
  'a call wins against frequent puts, also if it reads a version',
  async (tenant) => {
    const puts = stream(tenant, (n) => tenant.db.put('n', n));
    await tenant.sleep(200);
    for (const call of [add, version]) expect(await timed(() => call(tenant.db))).toBeLessThan(150);
    await puts;
    expect(transactionsOf(tenant)).toEqual([]);
  },
);

withDistantQuorum('a call that only reads wins against frequent increments', async (tenant) => {
  const increments = stream(tenant, () => tenant.db.increment('n'));
  await tenant.sleep(200);
  state.chosen = (tx) => numberAt(tx, 'n');
  expect(await timed(() => any(tenant.db))).toBeLessThan(150);
  await increments;
});

withDistantQuorum(
  'many calls and many increments share a key, and none starves',
  async (tenant) => {
    const db = tenant.client({ concurrency: 200 });
    const times = await Promise.all([
      stream(tenant, () => db.increment('n')),
      stream(tenant, () => add(db)),
    ]);
    expect(times.map((ms) => Math.max(...ms) < 250)).toEqual([true, true]);
    expect([await tenant.numberAt('n'), transactionsOf(tenant)]).toEqual([200, []]);
  },
);

withDistantQuorum('a hold delays no write of another key, and none for long', async (tenant) => {
  const leader = tenant.members.running.find(({ slot }) => slot === 1) as Instance;
  const holds = new WriteHolds({ now: Date.now }, runningMemberOf(leader) as RunningMember);
  const bytes = (key: string) => new TextEncoder().encode(key);
  const put = (key: string) => {
    const command = encodeCommand({
      case: 'put',
      value: create(PutRequestSchema, { key: bytes(key) }),
    });
    return timed(() => holds.admit(command, Date.now() + 5_000, async () => {}));
  };
  const { release } = holds.hold({
    ranges: [boundsOf(bytes('a'), bytes('c'))],
    isRival: () => false,
  });
  expect(await Promise.all([put('b'), put('c')])).toEqual([1_000, 0]);
  void tenant.sleep(30).then(release);
  expect(await put('b')).toBe(30);
});

withDistantQuorum(
  'calls that wait for a busy key run three times, and delay no unrelated call',
  async (tenant) => {
    const db = tenant.client({ concurrency: 128 });
    state.chosen = async (tx) => {
      state.runs += 1;
      const [item] = (await tx.list({ prefix: 'room/' })).items;
      tx.put('room/a', '');
      return item?.version ?? 0;
    };
    const rush = all(50, () => any(db) as Promise<number>);
    await tenant.sleep(100);
    expect(await timed(() => add(db))).toBeLessThan(80);
    expect([sorted(await rush), state.runs]).toEqual([upTo(50), 1 + 1 + 3 * 49]);
  },
);

withDistantQuorum(
  "a call that needs an item's version is not starved by other calls",
  async (tenant) => {
    const { db } = tenant;
    await add(db);
    const calls = all(200, (n) => tenant.sleep(5 * n).then(() => add(db)));
    await tenant.sleep(100);
    let seen = 0;
    expect(await timed(async () => (seen = await version(db)))).toBeLessThan(120);
    // Each write has added 1, so a version equals its value.
    expect(sorted([...(await calls), seen + 1])).toEqual(upTo(201, 2));
  },
);

withDistantQuorum('a waiting call is not starved by the line of another key', async (tenant) => {
  const db = tenant.client({ concurrency: 128 });
  await all(2, (n) => db.put(`k${n}`, 0));
  state.chosen = async (tx, n) => {
    tx.put(`k${n}`, (await tx.get(`k${n}`))?.version ?? 0);
    tx.put('k0', n);
  };
  const rush = all(40, () => any(db, 1));
  await tenant.sleep(100);
  expect(await timed(() => any(db, 0))).toBeLessThan(150);
  await rush;
  expect([await tenant.numberAt('k1'), transactionsOf(tenant)]).toEqual([40, []]);
});

withDistantQuorum(
  "calls that wait for a busy key leave permits for their client's other calls",
  async (tenant) => {
    const db = tenant.client({ concurrency: 8 });
    const rush = all(40, () => version(db));
    await tenant.sleep(200);
    expect(await timed(() => Promise.all([db.get('other'), add(db, 'm')]))).toBeLessThan(100);
    expect(sorted(await rush)).toEqual(upTo(40));
  },
);

withDistantQuorum('a call that outlasts its request asks the leader again', async (tenant) => {
  const db = tenant.client({ concurrency: 500 });
  expect(sorted(await all(200, () => version(db)))).toEqual(upTo(200));
  expect([tenant.requests.length > 200, transactionsOf(tenant)]).toEqual([true, []]);
});

for (const concurrency of [8, 500])
  withDistantQuorum(
    `a call that cannot finish in time names its key, at a concurrency of ${concurrency}`,
    async (tenant) => {
      const db = tenant.client({ concurrency, timeout: '2s' });
      const outcomes = await all(120, () => version(db).catch((error) => error));
      const errors = outcomes.filter((outcome) => outcome instanceof Error);
      expect(errors.length).toBeGreaterThan(0);
      for (const error of errors)
        expect(error).toMatchObject({
          code: 'txn-conflict',
          outcome: 'not-applied',
          message: expect.stringMatching(/procedure version did not commit.*`version` of n/),
          details: { procedure: 'version', key: 'n' },
        });
      expect([await tenant.numberAt('n'), transactionsOf(tenant)]).toEqual([
        120 - errors.length,
        [],
      ]);
    },
  );

withDistantQuorum('a call that only reads does not wait in line for a version', async (tenant) => {
  await add(tenant.db);
  const rush = all(30, () => version(tenant.db));
  await tenant.sleep(100);
  state.chosen = async (tx) => (await tx.get('n'))?.version ?? 0;
  expect(await timed(() => any(tenant.db))).toBeLessThan(150);
  await rush;
});

withDistantQuorum(
  'a call that seemed to only read commits at the leader if it writes',
  async (tenant) => {
    const { db } = tenant;
    state.chosen = async (tx, n) => {
      if (n === 0) return tx.put('job', 'x'.repeat(20_000));
      if (!(await tx.get('job'))) return 'none';
      tx.delete('job');
      return 'taken';
    };
    expect(await all(2, (n) => any(db, n))).toEqual([undefined, 'taken']);
    const commits = transactionsOf(tenant).filter(({ headers }) => headers.has('idempotency-key'));
    expect([transactionsOf(tenant).length, commits, await db.get('job')]).toEqual([1, [], null]);
  },
);

withDistantQuorum(
  'events and metrics show each wait and decline with its cause',
  async (tenant) => {
    const events: ClientEvent[] = [];
    const db = tenant.client({ onEvent: (event) => events.push(event) });
    await all(3, () => version(db));
    state.chosen = () => Promise.reject(new Error('sold out'));
    await expect(any(db)).rejects.toThrow('sold out');
    const waited = {
      name: 'version',
      state: 'waited',
      cause: 'metadata',
      key: 'n',
      ms: expect.any(Number),
    };
    expect(events).toMatchObject([
      waited,
      waited,
      { name: 'any', state: 'declined', cause: 'threw' },
    ]);
    const response = await tenant.stream(
      new Request('http://kv/metrics', { headers: { authorization: 'Bearer secret' } }),
    );
    const samples = (await response.text()).match(
      /^quorate_member_procedure_.*"(version|any)".*/gm,
    );
    expect(samples?.map((line) => line.replace(/{.*procedure=/, '{'))).toEqual([
      'quorate_member_procedure_calls_total{"version"} 3',
      'quorate_member_procedure_calls_total{"any"} 1',
      'quorate_member_procedure_runs_total{"version"} 7',
      'quorate_member_procedure_runs_total{"any"} 1',
      'quorate_member_procedure_waits_total{"version",cause="metadata"} 2',
      'quorate_member_procedure_declines_total{"any",reason="threw"} 1',
    ]);
  },
);

const bottlenecks: [string, (tx: Transaction, lease: string) => Promise<unknown>, RegExp][] = [
  [
    'a revision',
    async (tx) => tx.put('n', (await tx.get('n'))?.revision ?? 0),
    /reads `revision` of n/,
  ],
  [
    'a large value',
    (tx) => tx.get('n').then(() => tx.put('n', 'x'.repeat(20_000))),
    /n is larger than 16 KiB/,
  ],
  [
    'a lease',
    (tx, lease) => tx.get('n').then(() => tx.put('n', 1, { lease })),
    /writes n also names a lease/,
  ],
];
for (const [title, work, reason] of bottlenecks)
  withDistantQuorum(
    `one warning names ${title} that would make calls wait, even without load`,
    async (tenant) => {
      const { db } = tenant;
      await db.put('n', 1);
      const lease = await db.leases.grant('1m');
      const slow = procedure(title.replaceAll(' ', '-'), (tx) => work(tx, lease.id));
      tenant.list(new Listing([slow]).planners);
      await slow(db).then(() => slow(db));
      expect(tenant.warnings).toEqual([expect.stringMatching(reason)]);
      expect(tenant.warnings[0]).toContain(`${title.replaceAll(' ', '-')} waits for each commit`);
    },
  );
