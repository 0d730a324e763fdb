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
    const mutations = names('b/', 2_000).map((name) => mutation(name));
    expect(stepsOf({ mutations })).toEqual([mutations]);
  });

  it('counts a companion towards the limit of its transaction', () => {
    const pairs = names('a/', 1_001).map((name) => ({
      ...mutation(name),
      companion: mutation('m'),
    }));
    expect(stepsOf({ mutations: pairs }).map(({ length }) => length)).toEqual([1_000, 1]);
  });

  it('writes all keys of a move before it deletes any', () => {
    const mutations = [
      ...names('a/', 2_000).map((name) => mutation(name, null)),
      ...names('b/', 2_000).map((name) => mutation(name)),
    ];
    const all = stepsOf({ mutations, isMove: true }).flat();
    expect(all).toHaveLength(4_000);
    expect(all.findLastIndex(({ after }) => after)).toBe(1_999);
  });

  it('starts a new transaction at the limit of a request', () => {
    const mutations = ['a', 'b', 'c'].map((name) => mutation(name, new Uint8Array(400_000)));
    expect(stepsOf({ mutations }).map(({ length }) => length)).toEqual([2, 1]);
  });
});
