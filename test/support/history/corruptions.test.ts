/**
 * Injects each kind of fault into correct histories, and checks that the right checkers find it.
 */
import { describe, expect, it } from 'vitest';
import { checkLinearizability } from '../../../cli/linearizability/check.ts';
import { Random } from '../random.ts';
import { checkRevisions } from './revisions.ts';
import { effectCorruptions } from './testing/corruptions/effects.ts';
import { orderCorruptions } from './testing/corruptions/order.ts';
import { resultCorruptions } from './testing/corruptions/results.ts';
import { revisionCorruptions } from './testing/corruptions/revisions.ts';
import { generate } from './testing/generate.ts';

const corruptions = [
  ...orderCorruptions,
  ...effectCorruptions,
  ...revisionCorruptions,
  ...resultCorruptions,
];

/** A third of the histories have no writes of unknown outcome, which could explain some faults. */
const histories = Array.from({ length: 60 }, (_, seed) =>
  generate(new Random(seed), {
    operations: 120,
    clients: 5,
    keys: 3,
    unknownRate: seed % 3 === 0 ? 0 : 0.08,
    failedRate: 0.08,
  }),
);

/** The minimum number of histories to which each fault must be applicable. */
const appliedMin = 10;

it('the checkers accept correct histories', () => {
  for (const history of histories) {
    expect(checkRevisions(history).violations).toEqual([]);
    expect(checkLinearizability(history)).toEqual({ verdict: 'linearizable' });
  }
});

describe('the checkers find that', () => {
  it.each(corruptions)('$name', ({ rules, breaksLinearizability, apply }) => {
    let applied = 0;
    for (const [seed, history] of histories.entries()) {
      const operations = apply(new Random(seed), history.operations);
      if (operations === null) continue;
      applied += 1;
      const found = checkRevisions({ operations }).violations.map(({ rule }) => rule);
      const isFound = rules.some((rule) => found.includes(rule));
      expect({ seed, found, isFound }).toEqual({ seed, found, isFound: true });
      if (!breaksLinearizability) continue;
      const { verdict } = checkLinearizability({ operations });
      expect({ seed, verdict }).toEqual({ seed, verdict: 'not linearizable' });
    }
    expect(applied).toBeGreaterThanOrEqual(appliedMin);
  });
});
