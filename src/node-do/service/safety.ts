/**
 * etcd's guards against a change that leaves too few members (`--strict-reconfig-check`, on by
 * default). etcd counts a member that has not started as a voter that cannot vote. Here such a
 * member is in no quorum at all, so some refusals are stricter than necessary, but they match
 * etcd's.
 */
import type { RosterEntry } from '../roster.ts';

export function mayAdd(listed: readonly RosterEntry[]): boolean {
  const { voters, started } = count(listed);
  // A single member may always get a second one, because that is how a group begins to grow.
  return (started === 1 && voters === 1) || started >= quorumOf(voters + 1);
}

export function mayPromote(listed: readonly RosterEntry[], target: RosterEntry): boolean {
  const votes = target.isStarted && !target.isLearner;
  // For a member that already votes, this is etcd's own arithmetic. The request is then refused for
  // another reason.
  const { voters, started } = count(listed.filter((other) => votes || isOther(other, target)));
  return started + 1 >= quorumOf(voters + 1);
}

export function mayRemove(listed: readonly RosterEntry[], target: RosterEntry): boolean {
  // Only a recovery leaves so many unstarted members that etcd's check would refuse to remove one.
  if (target.isLearner || !target.isStarted) return true;
  const { voters, started } = count(listed.filter((other) => isOther(other, target)));
  return started >= quorumOf(voters);
}

function count(listed: readonly RosterEntry[]): {
  readonly voters: number;
  readonly started: number;
} {
  const voters = listed.filter(({ isLearner }) => !isLearner);
  return { voters: voters.length, started: voters.filter(({ isStarted }) => isStarted).length };
}

function isOther({ id }: RosterEntry, target: RosterEntry): boolean {
  return id !== target.id;
}

function quorumOf(voters: number): number {
  return Math.floor(voters / 2) + 1;
}
