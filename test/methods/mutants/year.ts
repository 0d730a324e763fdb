/** Bugs that let a tenant fill up, or let one wrong clock do harm. The simulated year finds each of them. */
import type { Mutant } from './mutant.ts';

const bugs: readonly Omit<Mutant, 'foundBy'>[] = [
  {
    bug: 'NOSPACE outlasts the keys',
    within: 'Reclaimer.mayClearAlarm',
    find: 'this.mayReclaim &&',
    replace: 'false &&',
  },
  {
    bug: 'stored responses are not evicted for space',
    within: 'Reclaimer.hasResponsesOlderThan',
    find: 'return',
    replace: 'return false &&',
  },
  {
    bug: 'a tenant that sign-ins have filled looks like an outage',
    within: 'WriteGate.makeRoom',
    find: 'this.whileHeld()',
    replace: "'overloaded'",
  },
  {
    bug: 'deleted keys keep their leases',
    within: 'Reclaimer.endLeases',
    find: "command === 'none'",
    replace: 'true',
  },
  {
    bug: 'the last revisions stay although a write needs their space',
    within: 'Reclaimer.nextCompaction',
    find: 'all <= 0',
    replace: 'all <= recent.revisions',
  },
  {
    bug: 'a leader acts on a clock that no majority agrees with',
    within: 'ClockCheck.compare',
    find: 'hasMajority({ aheadMs: 0 })',
    replace: 'true',
  },
  {
    bug: 'a write is dated by an unchecked clock',
    within: 'flushProposals',
    find: 'keys.clockCheck.consult()',
    replace: "'agreed' as string",
  },
  {
    bug: 'a read trusts a disputed clock',
    within: 'KeyExpiry.expireFor',
    find: 'if (refused)',
    replace: 'if (false)',
  },
  {
    bug: 'a write without a time may set a deadline',
    within: 'flushProposals',
    find: "verdict === 'disputed'",
    replace: 'false',
  },
  {
    bug: "a clone's only voter trusts its own clock",
    within: 'ClockCheck.compare',
    find: 'voters.length === 1',
    replace: 'false',
  },
  {
    bug: "a limiter stores its caller's time",
    within: 'serviceTime',
    find: "navigator?.userAgent === 'Cloudflare-Workers'",
    replace: 'true',
  },
];

export const yearMutants: readonly Mutant[] = bugs.map((mutant) => ({
  ...mutant,
  bug: `simulated year: ${mutant.bug}`,
  foundBy: 'runs for a year unattended',
}));
