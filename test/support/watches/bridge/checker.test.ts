/** The bridge's watch checker detects each kind of violation. */
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { type Event, Event_EventType, EventSchema } from '../../../../src/common/gen/mvcc_pb.js';
import type { KeyChange } from '../../changes.ts';
import {
  ChangeHistory,
  EventDescriptions,
  ScopedWatchChecker,
  Violations,
  type WatchScope,
} from './checker.ts';

/** Revision 2 puts a and b, 3 puts a again, 4 deletes b, 5 puts b anew. */
const changes: readonly KeyChange[] = [
  { revision: 2, key: 'a', value: '2', createRevision: 2, version: 1 },
  { revision: 2, key: 'b', value: '2', createRevision: 2, version: 1 },
  { revision: 3, key: 'a', value: '3', createRevision: 2, version: 2 },
  { revision: 4, key: 'b', value: null, createRevision: 0, version: 0 },
  { revision: 5, key: 'b', value: '5', createRevision: 5, version: 1 },
];
const both = { key: 'a', end: 'c', noPut: false, noDelete: false, fragment: false, prevKv: false };

const kvOf = ({ key, value, revision, createRevision, version }: KeyChange) => ({
  key: Buffer.from(key),
  value: Buffer.from(value ?? ''),
  modRevision: BigInt(revision),
  createRevision: BigInt(createRevision),
  version: BigInt(version),
});

function event(change: KeyChange, previous: KeyChange | null = null): Event {
  const type = change.value === null ? Event_EventType.DELETE : Event_EventType.PUT;
  const prevKv = previous ? { prevKv: kvOf(previous) } : {};
  return create(EventSchema, { type, kv: kvOf(change), ...prevKv });
}

const [a2, b2, a3, b4, b5] = changes.map((change) => event(change)) as [
  Event,
  Event,
  Event,
  Event,
  Event,
];

function violationsOf(
  deliver: (checker: ScopedWatchChecker) => void,
  scope: Partial<WatchScope> = {},
): string {
  const violations = new Violations();
  const descriptions = new EventDescriptions();
  const checker = new ScopedWatchChecker('w', { ...both, ...scope }, 2, {
    violations,
    descriptions,
  });
  deliver(checker);
  checker.end(checker.due(new ChangeHistory(changes, descriptions)));
  return violations.all.join('\n');
}

const deliverCorrectly = (checker: ScopedWatchChecker) => {
  checker.receive(2, [a2, b2]);
  checker.receive(5, [a3, b4, b5]);
};

describe("the bridge's watch checker", () => {
  it.each<[string, (checker: ScopedWatchChecker) => void, Partial<WatchScope>]>([
    ['the history', deliverCorrectly, {}],
    ['one key', (checker) => checker.receive(9, [a2, a3]), { end: null }],
    ['from a key on', (checker) => checker.receive(9, [b2, b4, b5]), { key: 'b', end: '\0' }],
    ['deletions alone', (checker) => checker.receive(9, [b4]), { noPut: true }],
    ['puts alone', (checker) => checker.receive(9, [a2, b2, a3, b5]), { noDelete: true }],
    [
      'previous values',
      (checker) => {
        const [first, , second] = changes as [KeyChange, KeyChange, KeyChange];
        checker.receive(9, [a2, event(second, first)]);
      },
      { end: null, prevKv: true },
    ],
    [
      'progress behind the events',
      (checker) => {
        deliverCorrectly(checker);
        checker.progress(3);
        checker.progress(7);
      },
      {},
    ],
  ])('accepts %s', (_, deliver, scope) => {
    expect(violationsOf(deliver, scope)).toBe('');
  });

  it.each<[string, (checker: ScopedWatchChecker) => void, RegExp]>([
    [
      'a gap',
      (checker) => checker.receive(9, [a2, b2, b4, b5]),
      /event 3 of 5 is 4 b deleted, not 3 a/,
    ],
    ['a gap at the start', (checker) => checker.receive(9, [b2, a3, b4, b5]), /event 1 of 5/],
    ['an end too early', (checker) => checker.receive(9, [a2, b2, a3, b4]), /event 5 of 5 is none/],
    [
      'a repeat',
      (checker) => {
        deliverCorrectly(checker);
        checker.receive(9, [b5]);
      },
      /of 5 after all up to 5/,
    ],
    ['a repeat in one message', (checker) => checker.receive(9, [a2, b2, b2, a3]), /event 3 of 5/],
    ['a wrong order', (checker) => checker.receive(9, [a3, a2]), /of 2 after 3/],
    [
      'half a revision',
      (checker) => {
        checker.receive(2, [a2]);
        checker.receive(9, [b2, a3, b4, b5]);
      },
      /of 2 after all up to 2/,
    ],
    [
      'progress ahead of events',
      (checker) => {
        checker.receive(2, [a2, b2]);
        checker.progress(3);
        checker.receive(9, [a3, b4, b5]);
      },
      /of 3 after all up to 3/,
    ],
    [
      'events that are newer than their header',
      (checker) => checker.receive(1, [a2]),
      /under a header of 1/,
    ],
    [
      'another value',
      (checker) => {
        const other = event({ ...(changes[2] as KeyChange), value: 'x' });
        checker.receive(9, [a2, b2, other, b4, b5]);
      },
      /event 3 of 5 is 3 a = x .*, not 3 a = 3/,
    ],
    [
      'a previous value that was not requested',
      (checker) => {
        const [first, , second] = changes as [KeyChange, KeyChange, KeyChange];
        checker.receive(9, [a2, b2, event(second, first), b4, b5]);
      },
      /before: 2/,
    ],
  ])('finds %s', (_, deliver, pattern) => {
    expect(violationsOf(deliver)).toMatch(pattern);
  });

  it('expects only later events for a watch without a start revision', () => {
    const violations = new Violations();
    const descriptions = new EventDescriptions();
    const checker = new ScopedWatchChecker('w', both, null, { violations, descriptions });
    expect(checker.next).toBeNull();
    checker.created(3);
    expect(checker.next).toBe(4);
    checker.receive(4, [b4]);
    expect(checker.next).toBe(5);
    checker.receive(5, [b5]);
    checker.end(checker.due(new ChangeHistory(changes, descriptions)));
    expect(violations.all).toEqual([]);
  });
});
