/** Compares the in-memory lease deadlines with a trivial model. */
import { describe, expect, it } from 'vitest';
import { LeaseDeadlines } from '../../src/node-do/leases/deadlines.ts';
import { Random } from '../support/random.ts';

describe('deadlines', () => {
  it('follow the latest update of each lease, in chronological order', { tags: 'long' }, () => {
    for (let seed = 1; seed <= 50; seed += 1) {
      const random = new Random(seed);
      const deadlines = new LeaseDeadlines();
      const model = new Map<bigint, { grant: number; at: number; proposed: boolean }>();
      let now = 0;
      for (let step = 1; step <= 200; step += 1) {
        const id = BigInt(random.integer(1, 12));
        const known = model.get(id);
        const dice = random.integer(1, 10);
        if (dice <= 5) {
          // The lease is kept alive or granted again, and the clock may have been set back.
          const grant = known && dice <= 3 ? known.grant : step;
          const at = now + random.integer(-5, 50);
          deadlines.set({ id, grant }, at);
          const isSame = known?.grant === grant;
          if (isSame) known.at = Math.max(known.at, at);
          else model.set(id, { grant, at, proposed: false });
        } else if (dice === 6) {
          deadlines.remove(id);
          model.delete(id);
        } else now += random.integer(0, 15);
        const due = [...deadlines.due(now)];
        const rest = [...model].filter(([, { proposed }]) => !proposed);
        const ahead = rest.filter(([, { at }]) => at > now).map(([, { at }]) => at);
        expect(deadlines.next).toBe(ahead.length > 0 ? Math.min(...ahead) : null);
        const expected = rest.filter(([, { at }]) => at <= now).map(([of]) => of);
        expect(due.map((deadline) => deadline.id).toSorted()).toEqual(expected.toSorted());
        const chosen = due.at(0);
        if (!chosen || random.next() < 0.5) continue;
        deadlines.propose(chosen);
        const entry = model.get(chosen.id);
        if (!entry) throw new Error('the model knows what is due');
        expect(deadlines.isProposed(chosen.id)).toBe(true);
        // The proposal's outcome is known either at once or never.
        if (random.next() < 0.7) deadlines.settle(chosen);
        else entry.proposed = true;
      }
    }
  });
});

it('removed leases leave no deadlines in the heap, however far ahead those were', () => {
  const deadlines = new LeaseDeadlines();
  const { heap } = deadlines as unknown as { heap: unknown[] };
  const yearMs = 365 * 86_400_000;
  for (let id = 1n; id <= 10n; id += 1n) deadlines.set({ id, grant: 1 }, Number(id));
  for (let id = 11n; id <= 10_000n; id += 1n) {
    deadlines.set({ id, grant: 1 }, yearMs);
    deadlines.remove(id);
    expect(heap.length).toBeLessThan(100);
  }
  expect([...deadlines.due(20)].map(({ id }) => Number(id))).toEqual([
    1, 2, 3, 4, 5, 6, 7, 8, 9, 10,
  ]);
});
