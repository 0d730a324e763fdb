// @module-tag nightly
/** A store of sessions runs for a year, and nobody intervenes. See test/sim/README.md. */
import { Console } from 'node:console';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { afterEach, expect, test } from 'vitest';
import { restoreClock } from '../../support/real-clock.ts';
import { Application, day, hour } from './application.ts';
import { episodes } from './episodes.ts';
import { Nodes, quotaBytes } from './nodes.ts';
import { visits } from './visits.ts';

const rounds = Number(process.env.YEAR_ROUNDS ?? 3);
const seed = Number(process.env.YEAR_SEED ?? 1);
const roundMs = Math.max(365 / rounds, 15) * day;

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc') as () => void;

const mean = (...values: number[]) => values.reduce((sum, value) => sum + value) / values.length;

afterEach(() => {
  Reflect.deleteProperty(performance, 'now');
  restoreClock();
});

/** Runs each episode once, with ordinary traffic in between. Returns the measurements that must level off. */
async function runRound(app: Application, round: number) {
  const { nodes } = app;
  const endsAt = app.now + roundMs;
  const ordinary = { rows: 0, requests: 0 };
  const batches: number[] = [];
  let storedBytes = 0;
  for (const remaining = Object.entries(episodes); remaining.length > 0;) {
    for (const [name, episode] of remaining.splice(app.below(remaining.length), 1)) {
      try {
        const [{ rows }, { requests }] = [nodes, app];
        await visits(app, 4);
        ordinary.rows += nodes.rows - rows;
        ordinary.requests += app.requests - requests;
        batches.push((nodes.rows - rows) / (app.requests - requests));
        await episode(app, round);
        await app.audit();
      } catch (error) {
        (error as Error).message += ` (seed ${seed}, round ${round}, ${name})`;
        throw error;
      }
    }
    storedBytes = Math.max(storedBytes, nodes.storedBytes);
    await nodes.sleep(app.random.pick([0, hour, day]));
  }
  await nodes.sleep(endsAt - app.now);
  await app.audit();
  nodes.clearRecords();
  collectGarbage();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  const rowsPerRequest = Math.round(ordinary.rows / ordinary.requests);
  const medianRows = Math.round(batches.sort((a, b) => a - b)[batches.length >> 1] as number);
  return { storedBytes, rowsPerRequest, medianRows, memoryBytes: heapUsed + arrayBuffers };
}

test('a store of sessions runs for a year unattended', { timeout: rounds * 120_000 }, async () => {
  const nodes = new Nodes(seed);
  const startedAt = nodes.world.now;
  // A spy would record every call.
  performance.now = () => nodes.world.now - startedAt;
  const app = new Application(nodes);
  const measured: Awaited<ReturnType<typeof runRound>>[] = [];
  for (let round = 0; round < rounds; round++)
    measured.push(await nodes.world.settle(runRound(app, round)));
  if (process.env.YEAR_ROUNDS) new Console(process.stdout).table(measured);

  // The first round starts with an empty tenant and compiles the code, so the baseline includes the second.
  const half = Math.max(2, Math.ceil(rounds / 2));
  const halves = (name: keyof (typeof measured)[number], summarize = Math.max) =>
    [measured.slice(0, half), measured.slice(half)].map((part) =>
      summarize(...part.map((round) => round[name])),
    ) as [number, number];
  // A burst's history and leases are reclaimed whenever the space is needed, which can triple the rows of one round's
  // ordinary traffic. The mean of each half includes that work, and each round's median leaves it out.
  const [rows, medianRows] = [halves('rowsPerRequest', mean), halves('medianRows')];
  const [peakRows, memory] = [halves('rowsPerRequest'), halves('memoryBytes')];
  // The Raft log comes on top of the quota, and its size is checked only after several entries.
  expect(Math.max(...halves('storedBytes')), 'stored bytes').toBeLessThan(4 * quotaBytes);
  expect(rows[1], 'rows per request').toBeLessThan(1.5 * rows[0]);
  expect(medianRows[1], 'median rows per request').toBeLessThan(1.5 * medianRows[0]);
  expect(peakRows[1], 'peak rows per request').toBeLessThan(3 * peakRows[0]);
  expect(memory[1], 'memory').toBeLessThan(memory[0] + 8 * 1024 ** 2);
});
