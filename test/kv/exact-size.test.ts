/** The sizes by which the leader decides that a write cannot fit. paths-agree.test.ts checks them for all commands. */
import { expect, it } from 'vitest';
import { bytes, compact, del, Machine, put, zero } from './support.ts';

const keys = Array.from({ length: 2_500 }, (_, n) => bytes(String(n).padStart(4)));

function count({ machine }: Machine) {
  for (let calls = 1; ; calls += 1) {
    const live = machine.exactSize.countLive();
    if (live !== null) return { live, calls };
  }
}

it('a count takes bounded steps, and includes the changes between them', () => {
  const m = new Machine();
  m.apply(...keys.map((key) => put({ key, value: bytes('12345678') })));
  expect(m.machine.exactSize.countLive()).toBeNull();
  m.apply(del({ key: bytes('   0') }), del({ key: bytes('2499') }));
  expect(count(m).live).toBe(2_498 * 20);
  m.apply(del({ key: bytes('   1') }));
  expect(count(m)).toEqual({ live: 2_497 * 20, calls: 1 });
  m.apply(del({ key: zero, rangeEnd: zero }));
  expect(m.machine.exactSize.countLive()).toBeNull();
  m.apply(compact(m.machine.revision));
  m.compactAll(1_000);
  expect(count(m).live).toBe(0);
});

it('a long history is estimated from samples', () => {
  const m = new Machine();
  m.apply(...keys.map((value) => put({ key: bytes('hits'), value })));
  expect(m.machine.exactSize.history(2, 12)).toEqual({
    atLeast: 160,
    estimate: 160,
    isSampled: false,
  });
  expect(m.machine.exactSize.history(2, 2_501)).toEqual({
    atLeast: 2_048 * 16,
    estimate: 2_499 * 16,
    isSampled: true,
  });
});
