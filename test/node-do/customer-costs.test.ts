// @module-tag long
/**
 * The cost per customer in docs/reference/costs.md matches what the members do, at the prices listed there.
 */
import { readFileSync } from 'node:fs';
import { create, toBinary } from '@bufbuild/protobuf';
import { expect, test } from 'vitest';
import { CommandSchema } from '../../src/api/gen/command_pb.js';
import { RangeRequestSchema } from '../../src/api/gen/rpc_pb.js';
import { ttlPutCommand } from '../../src/api/wire/fast-path-messages.ts';
import { drain } from '../../src/kv/reads/range.ts';
import { bytes, zero } from '../kv/support.ts';
import type { Cluster } from '../sim/cluster.ts';
import { machineAt, put, responseOf, startCluster } from '../sim/support.ts';

const page = readFileSync('docs/reference/costs.md', 'utf8');
const slots = [1, 2, 3];
const writes = 2;
const minutesOfMonth = 30 * 24 * 60;
/** Objects are billed for 128 MB while they are awake. */
const gigabytes = 0.128;
/** The platform evicts an object that has been idle for this long. */
const evictedAfterMs = 10_000;
const stepMs = 10;

interface Costs {
  readonly requests: number;
  readonly rowsWritten: number;
  readonly awakeMs: number;
}

function metersOf(cluster: Cluster) {
  const sum = (count: (slot: number) => number) =>
    slots.reduce((all, slot) => all + count(slot), 0);
  const rowsWritten = () =>
    sum((at) => cluster.sql(at).counters.rowsWritten + cluster.alarms(at).set.length);
  const alarmsFired = () => sum((at) => cluster.alarms(at).fired);
  const awake = () => slots.filter((slot) => !cluster.status(slot).atRest).length;
  return { rowsWritten, alarmsFired, awake };
}

/** Measures one write at the given rate, with members 50 ms apart. */
async function costOfWrite(perMinute: number): Promise<Costs> {
  const cluster = await startCluster({ latencyMs: () => 50 });
  const { rowsWritten, alarmsFired, awake } = metersOf(cluster);
  const gapMs = 60_000 / perMinute;
  await cluster.world.pass(gapMs);
  // The first few writes after a pause cost one more row (replica/idle-saver.ts).
  for (let n = 0; n < 4 && gapMs < evictedAfterMs; n += 1) {
    await put(cluster, 1, 'a', 'first');
    await cluster.world.pass(gapMs + 1_000);
  }
  const before = [rowsWritten(), alarmsFired()] as const;
  cluster.traffic.length = 0;
  let awakeMs = 0;
  for (let n = 0; n < writes; n += 1) {
    if (gapMs > evictedAfterMs) cluster.evictIdle();
    const written = put(cluster, 1, 'a', String(n));
    for (let passed = 0; passed < gapMs; passed += stepMs) {
      await cluster.world.pass(stepMs);
      awakeMs += stepMs * awake();
    }
    await written;
  }
  return {
    // The two are the client's request, and the query with which a cold Worker finds the leader.
    requests: 2 + (cluster.traffic.length + alarmsFired() - before[1]) / writes,
    rowsWritten: (rowsWritten() - before[0]) / writes,
    awakeMs: awakeMs / writes,
  };
}

/** Dollars for one request, row and GB-s, and for a request to the Worker. */
const price = { request: 0.15e-6, row: 1e-6, gigabyteSecond: 12.5e-6, worker: 0.3e-6 };

/** The cost of `count` writes. */
function dollars({ requests, rowsWritten, awakeMs }: Costs, count: number): string {
  const perWrite =
    requests * price.request +
    rowsWritten * price.row +
    (awakeMs / 1_000) * gigabytes * price.gigabyteSecond +
    price.worker;
  return (perWrite * count).toFixed(2);
}

test.each([1, 10, 100])(
  'docs/reference/costs.md lists the cost of %i writes a minute',
  async (perMinute) => {
    const costs = await costOfWrite(perMinute);
    const { requests, rowsWritten, awakeMs } = costs;
    const cells = [perMinute, requests, `${(awakeMs / 1_000).toFixed(2)} s`];
    expect(page).toContain(
      `| ${[...cells, rowsWritten, dollars(costs, perMinute * minutesOfMonth)].join(' | ')} |`,
    );
  },
  60_000,
);

const session = (n: number) =>
  ttlPutCommand(
    { key: bytes(`sessions/${(n * 7_919) % 10_007}`), value: new Uint8Array(200) },
    600_000,
  );

function limited(n: number): Uint8Array {
  const increments = [{ key: bytes(`rate/${n % 60}`), by: 1n, max: 100n, ttlMs: 60_000n }];
  return toBinary(
    CommandSchema,
    create(CommandSchema, { op: { case: 'update', value: { increments } } }),
  );
}

test.each([
  // At exactly 10 s, each expiry would share its log entry with a later put.
  ['A session every 10 s', session, 9_930, 180, 600_000],
  ['10 sessions a second', session, 100, 600, 600_000],
  ['10 rate-limited requests a second', limited, 100, 1_200, 60_000],
])(
  'docs/reference/costs.md lists the cost of a million: %s',
  async (name, commandOf, gapMs, count, ttlMs) => {
    const cluster = await startCluster({ latencyMs: () => 35 });
    const { world, traffic } = cluster;
    const { rowsWritten, alarmsFired, awake } = metersOf(cluster);
    const rowsBefore = rowsWritten();
    traffic.length = 0;
    const replies: Promise<unknown>[] = [];
    for (let n = 0; n < count; n += 1)
      world.schedule(n * gapMs, () => {
        replies.push(cluster.request(1, { case: 'command', value: commandOf(n) }).then(responseOf));
      });
    // A prime, so that the samples fall on every phase of a request.
    const sampleMs = 997;
    let awakeMs = 0;
    for (let passed = 0; passed < count * gapMs + ttlMs + 100_000; passed += sampleMs) {
      await world.pass(sampleMs);
      awakeMs += sampleMs * awake();
    }
    await Promise.all(replies);
    const written = create(RangeRequestSchema, { key: bytes('rate/'), rangeEnd: zero });
    expect(drain(machineAt(cluster, 1).range(written))).toMatchObject({
      response: { count: 0n },
    });
    const costs = {
      requests: 1 + (traffic.length + alarmsFired()) / count,
      rowsWritten: (rowsWritten() - rowsBefore) / count,
      awakeMs: awakeMs / count,
    };
    const measured = [costs.requests, costs.rowsWritten, Number(dollars(costs, 1e6))];
    const published = page.split(`| ${name} |`)[1]?.split('|') ?? [];
    for (const [at, figure] of measured.entries())
      expect(Number(published[at]) / figure, `measured ${measured}`).toBeCloseTo(1, 1);
  },
  120_000,
);
