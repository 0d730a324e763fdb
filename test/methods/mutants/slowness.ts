/** Bugs in the timeouts that adapt, and in the hand-over by a slow leader. */
import type { Mutant } from './mutant.ts';

const bugs: readonly Mutant[] = [
  {
    bug: 'no timeout adapts',
    within: 'Slowness.slackMs',
    find: 'replyMs < slowRoundTripMs',
    replace: 'true',
    foundBy: 'members, commits of',
  },
  {
    bug: 'no call waits for a late reply',
    within: 'deservesPatience',
    find: 'peer.overdueAt !== null',
    replace: 'true',
    foundBy: 'members, commits of',
  },
  {
    bug: 'the slack never falls',
    within: 'Delay.repeatedAt',
    find: 'now < this.repeatedUntil',
    replace: 'true',
    foundBy: 'failover is fast again a minute after a slow period',
  },
  {
    bug: 'a stall outlasts the next fast commit',
    within: 'Delay.add',
    find: 'this.stallUntil = Number.NEGATIVE_INFINITY',
    replace: 'return',
    foundBy: 'a fast measurement ends a single stall',
  },
  {
    bug: 'a member without a commit time counts as fast',
    within: 'successorFor',
    find: 'Number.POSITIVE_INFINITY',
    replace: '0',
    foundBy: 'are not assumed to be fast',
  },
  {
    bug: 'every busy leader hands over in turn',
    within: 'onMeasured',
    find: 'isRelapse ?',
    replace: 'false ?',
    foundBy: 'if the load makes every leader slow',
  },
];

export const slownessMutants = bugs.map((bug) => ({ rule: 25, ...bug }));
