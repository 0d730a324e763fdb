import { expect, test } from 'vitest';
import { replayOf, simulate } from '../simulate.ts';
import { type Attempt, checkHistory, type Step } from './checker.ts';

async function eventsOf(seeds: readonly number[]): Promise<ReadonlySet<string>> {
  const events = new Set<string>();
  for (const seed of seeds) {
    const occurred = await simulate(seed, undefined, 'transactions').catch((error: Error) => {
      error.message += `\n${replayOf(seed, 'transactions')}`;
      throw error;
    });
    for (const event of occurred) events.add(event);
  }
  return events;
}

test('simulated transactions are strictly serializable', {
  tags: 'long',
  timeout: 300_000,
}, async () => {
  // Only seed 9 detects the mutant that does not compare a listed range.
  const events = await eventsOf([1, 2, 3, 4, 5, 6, 9]);
  // The checks would also pass if nothing happened, or if every transaction failed.
  const required = [
    ...['committed', 'read', 'counter-limit', 'txn-conflict', 'read at a follower'],
    ...['restart: changed', 'restart: compacted', 'restart: expired'],
    ...['precondition-failed', 'late resend ok', 'resend-too-late', 'packed responses'],
    ...['turn held', 'long list', 'procedure at the leader', 'procedure in its caller'],
    ...['procedure run again', 'resent procedure: result', 'resent procedure: declined'],
    ...['list of a pending put', 'list of a pending delete', 'procedure waited: conflict'],
  ];
  expect(required.filter((event) => !events.has(event))).toEqual([]);
});

test('simulated transactions with queries are strictly serializable', {
  tags: 'long',
  timeout: 300_000,
}, async () => {
  const required = ['guard held', 'guard failed', 'query of a pending write', 'restart: expired'];
  const events = await eventsOf([10, 11, 12]);
  expect(required.filter((event) => !events.has(event))).toEqual([]);
});

test('simulated transactions that share requests are strictly serializable', {
  tags: 'long',
  timeout: 300_000,
}, async () => {
  const events = await eventsOf([17, 19, 21]);
  const required = ['batch of commits', 'lost batch of commits'];
  expect(required.filter((event) => !events.has(event))).toEqual([]);
});

const get = (key: string, value: string | null): Step => ({ type: 'get', key, value });
const put = (key: string, value: string, ttlMs?: number): Step => ({
  type: 'put',
  key,
  value,
  ttlMs,
});
const create = (key: string): Step => ({ type: 'create', key, value: '2' });
const spend: Step = { type: 'increment', key: 'x', by: -1, min: 0 };
const list = (keys: string, limit?: number): Step => {
  return { type: 'list', start: 'a', end: 'z', limit, items: [...keys].map((key) => [key, '1']) };
};

const row = (key: string, group = 0) => [key, JSON.stringify({ group, rank: 0 })] as const;
const query = (...items: ReturnType<typeof row>[]): Step => {
  return { type: 'query', where: { groups: [0] }, sign: 1, items, hasMore: false };
};

function attempt(from: number, to: number, revision: number, ...steps: Step[]): Attempt {
  const [invoked, completed] = [
    { order: from, ms: from },
    { order: to, ms: to },
  ];
  return { name: `${from}-${to}`, invoked, completed, steps, revision: revision || undefined };
}

const first = attempt(0, 1, 1, put('x', '1'), put('y', '1'));
const both = attempt(2, 9, 2, put('x', '2'), put('y', '2'));
const expiring = attempt(2, 3, 2, put('x', '2', 10));

test.for<[string, ...Attempt[]]>([
  ['a stale read', both, attempt(10, 11, 0, get('x', '1'))],
  ['a read from the future', attempt(2, 3, 0, get('x', '2')), attempt(4, 5, 2, put('x', '2'))],
  ['read skew', both, attempt(3, 4, 0, get('x', '1'), get('y', '2'))],
  ['reads that go back', both, attempt(3, 4, 0, get('x', '2')), attempt(5, 6, 0, get('y', '1'))],
  ['an aborted read', attempt(2, 9, 0, put('x', '2')), attempt(3, 4, 0, get('x', '2'))],
  ['commits against real time', attempt(2, 3, 3, put('x', '2')), attempt(4, 5, 2, put('y', '2'))],
  [
    'write skew',
    attempt(2, 8, 2, get('x', '1'), put('y', '2')),
    attempt(3, 9, 3, get('y', '1'), put('x', '2')),
  ],
  ['a phantom', attempt(2, 8, 2, put('b', '1')), attempt(3, 9, 3, list('xy'), put('c', '1'))],
  [
    'a phantom of a query',
    attempt(2, 8, 2, put(...row('k/a'))),
    attempt(3, 9, 3, query(), put('c', '1')),
  ],
  ['a stale query', attempt(2, 3, 2, put(...row('k/a'))), attempt(4, 5, 0, query())],
  [
    'a row that does not match',
    attempt(2, 3, 2, put(...row('k/a', 1))),
    attempt(4, 5, 0, query(row('k/a', 1))),
  ],
  ['a list that skips a key', attempt(2, 3, 0, list('y', 1))],
  ['a list in the wrong order', attempt(2, 3, 0, list('yx'))],
  ['a missed write of its own', attempt(2, 3, 2, put('x', '2'), get('x', '1'))],
  ['an overdue key', expiring, attempt(14, 15, 0, get('x', '2'))],
  ['an early expiry', expiring, attempt(10, 11, 0, get('x', null))],
  ['an expiry within an attempt', expiring, attempt(11, 14, 0, get('x', '2'), get('x', null))],
  ['a create that overwrites', attempt(2, 3, 2, create('x'))],
  ['a conflict with a missing key', { ...attempt(2, 3, 0, create('b')), existing: 'b' }],
  [
    'a conflict despite a changed read',
    attempt(3, 4, 2, put('x', '2'), put('b', '1')),
    { ...attempt(2, 5, 0, get('x', '1'), create('b')), existing: 'b' },
  ],
  ['a passed limit', attempt(2, 3, 2, spend), attempt(4, 5, 3, spend)],
  ['a refusal within the limit', { ...attempt(2, 3, 0, spend), isExceeded: true }],
])('the checker rejects %s', ([, ...attempts]) => {
  expect(() => checkHistory([first, ...attempts])).toThrow('not strictly serializable');
});

test('the checker accepts concurrent attempts in any order that explains them', () => {
  const readers = [attempt(3, 8, 0, get('y', '2')), attempt(4, 7, 0, list('x', 1), get('y', '1'))];
  expect(() => checkHistory([first, both, ...readers])).not.toThrow();
  const around = [attempt(10, 14, 0, get('x', null)), attempt(11, 15, 0, get('x', '2'))];
  expect(() => checkHistory([first, expiring, ...around])).not.toThrow();
});
