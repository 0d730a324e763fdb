/** A change that needs several transactions loses nothing between them. */
import { describe, expect, it } from 'vitest';
import type { Mutation } from '../../console/pages/keys/write/steps.ts';
import { stepsOf } from '../../console/pages/keys/write/steps.ts';

const value = Uint8Array.of(1);
const mutation = (name: string, after: Uint8Array | null = value): Mutation => ({
  name,
  before: null,
  after,
});
const names = (folder: string, length: number) =>
  Array.from({ length }, (_, at) => `${folder}${String(at).padStart(5, '0')}`);

describe('splitting a large change into transactions', () => {
  it('uses one transaction if everything fits', () => {
    const mutations = names('b/', 3_900).map((name) => mutation(name));
    expect(stepsOf({ mutations, seenAt: 7 })).toEqual([mutations]);
    expect(stepsOf({ mutations: mutations.slice(0, 129) }).map(({ length }) => length)).toEqual([
      128, 1,
    ]);
  });

  it('counts a companion towards the limit of its transaction', () => {
    const pairs = names('a/', 65).map((name) => ({ ...mutation(name), companion: mutation('m') }));
    expect(stepsOf({ mutations: pairs }).map(({ length }) => length)).toEqual([64, 1]);
  });

  it('writes all keys of a move before it deletes any', () => {
    const mutations = [
      ...names('a/', 2_000).map((name) => mutation(name, null)),
      ...names('b/', 2_000).map((name) => mutation(name)),
    ];
    const all = stepsOf({ mutations, seenAt: 7, isMove: true }).flat();
    expect(all).toHaveLength(4_000);
    expect(all.findLastIndex(({ after }) => after)).toBe(1_999);
  });

  it('never returns to a key range, whether the key limit or the byte limit causes the split', () => {
    const large = new Uint8Array(400_000);
    for (const mutations of [
      [...names('a/', 2_000), ...names('a/0', 2_000)].map((name) => mutation(name)),
      [mutation('c', large), mutation('a', large), mutation('d', large), mutation('b', large)],
    ]) {
      const steps = stepsOf({ mutations, seenAt: 7 });
      expect(steps).toHaveLength(2);
      const writtenOrder = steps.flat().map(({ name }) => name);
      expect(writtenOrder).toEqual(mutations.map(({ name }) => name).sort());
    }
  });
});
