/**
 * An acknowledged write is on a majority only. A test waits here before it relies on a particular
 * member, or on all of them.
 */
import { expect, vi } from 'vitest';
import type { MemberStatus } from '../../src/common/protocol/member.ts';
import type { Gateway } from './gateway.ts';
import { waits } from './waits.ts';

/** An idle leader contacts a follower that it could not reach again after a minute. */
const waitOptions = { timeout: waits.recovery, interval: 50 };

/** Waits until every member has applied the same entries and is idle, and returns their status. */
export function membersInSync(gateway: Gateway): Promise<readonly MemberStatus[]> {
  return vi.waitFor(async () => {
    const { members } = await gateway.status();
    const appliedIndex = members[0]?.appliedIndex;
    expect(members).toMatchObject(members.map(() => ({ born: true, appliedIndex, atRest: true })));
    return members;
  }, waitOptions);
}
