/**
 * Measures the billable usage of a group's members between two times at which all of them are idle.
 */
import { expect } from 'vitest';
import type { MemberCounters } from '../../src/common/protocol/member.ts';
import type { Gateway } from './gateway.ts';
import { membersInSync } from './members-in-sync.ts';

/**
 * The requests for one put by a single client: 3.0 if the client does not pause
 * (test/node-do/idle-costs.test.ts), and 2 more for the idle notice if it does, as on a busy
 * machine, where a message may also be resent.
 */
export const putRequestsMax = 5.25;

/** The usage that the platform bills for one member, without the test's own status requests. */
export interface BilledUsage {
  readonly requests: number;
  /** Messages on sockets that were already open. */
  readonly watchMessages: number;
  readonly rows: number;
  readonly alarms: number;
}

/** Waits until all members are idle, and returns their counters in slot order. */
export async function idleCounters(gateway: Gateway): Promise<MemberCounters[]> {
  const members = await membersInSync(gateway);
  expect(members).toHaveLength(3);
  return members.toSorted((a, b) => a.place - b.place).map(({ counters }) => counters);
}

/** Returns the usage in slot order. It is meaningful only if no member has restarted. */
export function usageBetween(
  before: readonly MemberCounters[],
  after: readonly MemberCounters[],
): BilledUsage[] {
  return after.map((counters, at) => {
    const earlier = before[at];
    if (earlier === undefined) throw new Error('a member that was not there before');
    return {
      requests: requestsOf(counters) - requestsOf(earlier),
      watchMessages: counters.watchMessages - earlier.watchMessages,
      rows: counters.rowsWritten - earlier.rowsWritten,
      alarms: counters.alarms - earlier.alarms,
    };
  });
}

function requestsOf({ requestsIn, alarms }: MemberCounters): number {
  const { client, peer, birth, watch } = requestsIn;
  return client + peer + birth + watch + alarms;
}
