/** The size of a group, which is its number of voters. */

import type { MemberStatus } from '../../common/protocol/member.ts';

/** A number of voters, `keep` for the current number, or `automatic` if nobody has chosen a size. */
export type SizeRule = number | 'keep' | 'automatic';

export type Members = Pick<MemberStatus, 'voters'> & Partial<MemberStatus>;

/** A joint configuration counts as its new half. */
export const voterCount = ({ voters, jointVoters }: Members) => (jointVoters?.[0] ?? voters).length;
