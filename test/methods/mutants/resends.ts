/** Deliberate bugs in the handling of late resends. */
import type { Mutant } from './mutant.ts';

export const resendMutants: readonly Mutant[] = [
  {
    bug: 'resend: a forgotten write is proposed again',
    within: 'settleResend',
    find: '!machine.responses.areCompleteSince(firstSentMs)',
    replace: 'false',
    foundBy: 'simulated transactions are strictly serializable',
  },
  {
    rule: 26,
    bug: 'resend: a leader decides without a quorum',
    within: 'settleResend',
    find: 'await member.readPoint(deadline)',
    replace: "'ready' as string",
    foundBy: 'does not decide from its own state',
  },
  {
    rule: 26,
    bug: 'resend: a stored response is left to the state machine',
    within: 'settleResend',
    find: 'if (result)',
    replace: 'if (false)',
    foundBy: 'kept beyond its day',
  },
  {
    rule: 26,
    bug: 'resend: a response is replayed without permission',
    within: 'settleResend',
    find: 'if (denied)',
    replace: 'if (false)',
    foundBy: 'a late resend is authorized',
  },
  {
    rule: 26,
    bug: 'resend: a successor applies it',
    within: 'settleResend',
    find: 'isOlderThanGroup || ',
    replace: '',
    foundBy: 'restored meanwhile only replays',
  },
  {
    rule: 26,
    bug: 'resend: an empty queue counts as complete',
    within: 'StoredResponses.areCompleteSince',
    find: 'onceFirst === 1',
    replace: 'onceFirst === 1 || onceFirst > onceLast',
    foundBy: 'is not repeated',
  },
  {
    rule: 26,
    bug: 'resend: the oldest response needs no margin',
    within: 'StoredResponses.areCompleteSince',
    find: '+ onceRepeatedMs <= time',
    replace: '<= time',
    foundBy: 'only slightly older',
  },
  {
    rule: 26,
    bug: 'resend: an undeleted tenant applies it',
    within: 'hasTakenOver',
    find: '|| machine.wasReopened(nowMs, ageMs)',
    replace: '',
    foundBy: 'does not reach an undeleted tenant',
  },
];
