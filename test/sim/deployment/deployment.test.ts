// @module-tag long
import { expect, test } from 'vitest';
import { alertFaults } from './alerts.ts';
import { combinations } from './episodes.ts';
import { faults } from './faults.ts';
import { losses } from './losses.ts';
import { operations } from './operations.ts';
import { regressions } from './regressions.ts';
import { type Focus, replayOf, simulate } from './simulate.ts';

const seeds = Array.from({ length: 18 }, (_, at) => at + 1);

function check(seed: number, focus?: Focus): Promise<ReadonlySet<string>> {
  return simulate(seed, undefined, focus).catch((error: Error) => {
    error.message += `\n${replayOf(seed, focus)}`;
    throw error;
  });
}

test('a simulated deployment keeps its promises', { timeout: 900_000 }, async () => {
  const events = new Set<string>();
  // Few seeds have a wake call during a move.
  for (const seed of [...seeds, 43]) for (const event of await check(seed)) events.add(event);
  // The checks would also pass if nothing happened, or if every request failed.
  const rows = Object.keys({ ...operations, ...faults });
  const responses = [
    'name GET ok',
    'name PUT unknown',
    'token PUT ok',
    'token GET failed',
    'session ok',
    'late request',
    'progress while slow',
    'usage',
    ...['create', 'move', 'restore', 'delete', 'purge'].map(
      (title) => `wake call during: ${title}`,
    ),
  ];
  const required = [...responses, ...Object.keys(combinations)];
  expect(required.filter((event) => !events.has(event))).toEqual([]);
  // Unrelated changes shift the seeds, so a few rows may be missed.
  expect(rows.filter((row) => events.has(row)).length).toBeGreaterThan(0.7 * rows.length);
});

test('a name passes from tenant to tenant', { timeout: 300_000 }, async () => {
  const events = new Set<string>();
  // Few seeds end with a tenant that survives the loss of a node.
  for (const seed of [...seeds, 24])
    for (const event of await check(seed, 'names')) events.add(event);
  const served = ['name PUT', 'token GET', 'ID', 'batch', 'etcd', 'watch', 'login', 'lock'];
  const required = [
    ...served.map((kind) => `${kind} ok`),
    ...['create', 'replace', 'undelete', 'delete', 'watch event', 'lock waits'],
    'first request while a node is down',
    'socket outlives its customer',
    'connection follows its customer',
  ];
  expect(required.filter((event) => !events.has(event))).toEqual([]);
});

test.for([1, 2, 3])('seed %i: alerts agree with the faults', async (seed) => {
  expect((await check(seed, 'alerts')).size).toBe(Object.keys(alertFaults).length);
});

test('backups and recoveries follow their keys', {
  tags: 'nightly',
  timeout: 300_000,
}, async () => {
  const events = new Set<string>();
  for (const seed of [1, 2, 3]) for (const event of await check(seed, 'keys')) events.add(event);
  const required = ['turned on', 'key rotated', 'key lost', 'key lost during a recovery'];
  expect(required.filter((event) => !events.has(event))).toEqual([]);
});

test('a round saves the writes that follow a lost report', { timeout: 300_000 }, async () => {
  expect(await check(2, 'reports')).toContain('commit without a reminder');
});

test.for([
  [1, 'recovery of the registry'],
  [3, 'rebuild of the cluster'],
  [4, 'restore of the registry'],
  [5, 'restore that replaces the tenants'],
] as const)(
  'seed %i: no round skips a tenant after a %s',
  { tags: 'nightly', timeout: 300_000 },
  async ([seed, title]) => {
    expect(await check(seed, 'reports')).toContain(title);
  },
);

test.for([110, 150])('seed %i grows and shrinks a cluster', { tags: 'nightly' }, async (seed) => {
  expect(await check(seed)).toContain('cluster scaled');
});

test.for([
  [101, 'all nodes replaced behind a stale router'],
  [102, 'tenants opened after a creation in the EU'],
  [183, 'last writes during a registry outage'],
  [104, 'removal of the only node of an implicit tenant'],
] as const)('seed %i: %s', { tags: 'nightly', timeout: 300_000 }, async ([seed, title]) => {
  expect(await check(seed)).toContain(title);
});

test.for([
  [105, 'narrow round'],
  [125, 'wide round'],
] as const)(
  'seed %i recovers many tenants, and has a %s',
  { tags: 'nightly', timeout: 300_000 },
  async ([seed, event]) => {
    expect(await check(seed)).toContain(event);
  },
);

test.for([
  'repair while two nodes are down',
  'resize while a node is down',
  'recovery of a tenant',
  'purge of copies on lost nodes',
  'recovery of default',
  'node added while default is replaced',
  'restore of a lost deployment',
  'rebuild from a minority',
  'purge of a forgotten member',
  'restore while a node is down',
  'recovery of a registry that lags',
])('with lost nodes: %s', { timeout: 300_000 }, async (title) => {
  expect(await check(Object.keys(losses).indexOf(title) + 1, 'nodes')).toContain(title);
});

test.for([3, 4, 5])(
  'seed %i saves each write in its round',
  { tags: 'nightly', timeout: 300_000 },
  async (seed) => {
    const events = ['change of BACKUP_EVERY', 'erasure during a round', 'usage'];
    expect([...(await check(seed, 'rounds'))]).toEqual(expect.arrayContaining(events));
  },
);

test('a seed always has the same trace', async () => {
  const [first, second]: [string[], string[]] = [[], []];
  for (const lines of [first, second]) await simulate(14, (line) => lines.push(line));
  expect(second).toEqual(first);
});

test.for(regressions)('seed $seed: $bug', { tags: 'nightly' }, async ({ seed, focus }) => {
  await check(seed, focus);
});
