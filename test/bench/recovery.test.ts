// @module-tag long
/**
 * `bench:wan`: the recovery time after a lost leader (docs/reference/benchmarks.md) is the sum of the
 * detection, the check and three round trips. Tested for a group of three and a group of five, in
 * virtual time.
 */
import { describe, expect, it } from 'vitest';
import { placements } from '../../bench/wan/placements.ts';
import { measureRecovery, recoveryBreakdown } from '../../bench/wan/recovery.ts';

const [three, five] = [3, 5].map((size) =>
  placements.findLast(({ members }) => members.length === size),
);

describe.each([three, five])('the next write after the loss of a leader: $name', (placement) => {
  it.each([
    // The router needs one more round trip to check whether the next member accepts the write.
    ['an error', 'at rest', 'error', 1, 150],
    // The voters have just received a message from the leader, so the first check is refused.
    ['an error', 'under load', 'error', 64, 1_000],
    // The router first waits for the write that the lost leader may have accepted.
    ['silence', 'at rest', 'silence', 1, 1_000],
    ['silence', 'under load', 'silence', 64, 1_000],
  ] as const)('comes after detection, check and three round trips: %s, %s', async (...row) => {
    const [, , loss, clients, allowanceMs] = row;
    if (!placement) throw new Error('there is one');
    const { measuredMs, terms } = await measureRecovery(placement, loss, clients, 1);
    const { detectionMs, checkMs, roundTripsMs } = recoveryBreakdown(placement, loss);
    expect(measuredMs[0]).toBeLessThanOrEqual(detectionMs + checkMs + roundTripsMs + allowanceMs);
    expect(terms).toEqual([1]);
  });
});
