/** Merging the effects of two take() calls in one turn (src/node-do/member/running-member.ts). */
import { describe, expect, it } from 'vitest';
import { joinEffects, noEffects } from '../../src/raft/effects.ts';
import type { Effects, MemberId } from '../../src/raft/types.ts';
import { entries } from './support/messages.ts';

const hardState = { term: 2, vote: 'B' as MemberId, termLeader: null, termLeaderBoot: 0 };

function effects(fields: Partial<Effects>): Effects {
  return { ...noEffects(), ...fields };
}

describe('joined effects of two take() calls', () => {
  it('keep the vote, the truncation and the entries of the first', () => {
    const first = effects({ hardState, truncateFrom: 3, append: entries(3, 2), removed: true });
    const second = effects({ append: entries(4, 2), openSnapshot: true });
    expect(joinEffects(first, second)).toEqual(
      effects({
        hardState,
        truncateFrom: 3,
        append: entries(3, 2, 2),
        removed: true,
        openSnapshot: true,
      }),
    );
  });

  const none = noEffects();
  const names = Object.keys(none) as (keyof Effects)[];
  const lists = names.filter((name) => Array.isArray(none[name]));
  const flags = names.filter((name) => none[name] === false && name !== 'lost');

  it.each(lists)('concatenate lists in order: %s', (name) => {
    const joined = joinEffects(effects({ [name]: [1, 2] }), effects({ [name]: [3] }));
    expect(joined).toEqual(effects({ [name]: [1, 2, 3] }));
  });

  it.each(flags)('set a flag if either one sets it: %s', (name) => {
    const flagged = effects({ [name]: true });
    expect(joinEffects(flagged, none)).toEqual(flagged);
    expect(joinEffects(none, flagged)).toEqual(flagged);
  });

  it('have the newer hard state', () => {
    const newer = { ...hardState, termLeader: 'B' as MemberId };
    const joined = joinEffects(effects({ hardState }), effects({ hardState: newer }));
    expect(joined.hardState).toEqual(newer);
  });

  it('contain only `lost` if either one is lost', () => {
    const lost = effects({ lost: true });
    expect(joinEffects(effects({ hardState }), lost)).toEqual(lost);
    expect(joinEffects(lost, effects({ append: entries(1, 1) }))).toEqual(lost);
  });
});
