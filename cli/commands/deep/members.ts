/** Queries a tenant's leader, measures the rows written per put, and transfers leadership. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, QuorateError } from '../../../client/index.ts';
import type { MemberStatus } from '../../../src/common/protocol/member.ts';
import type { Connection } from '../connection.ts';
import { requestJson } from '../requests.ts';

type Member = MemberStatus & { readonly health?: string };

export interface Status {
  /** The leader's slot. */
  readonly leader: number;
  readonly members: readonly Member[];
  /** Whether every member responded. */
  readonly isWhole: boolean;
}

/** Returns null if there is no leader, or if the caller lacks permission. */
export async function statusOrNull(connection: Connection): Promise<Status | null> {
  try {
    return await statusOf(connection);
  } catch (error) {
    if (error instanceof QuorateError) return null;
    throw error;
  }
}

async function statusOf(connection: Connection): Promise<Status> {
  const { leader, members } = await requestJson<{
    leader: number;
    members: (Member | { readonly place: number; readonly error: string })[];
  }>(connection, 'GET', '/v1/status');
  const responding = members.filter((member): member is Member => 'born' in member && member.born);
  return { leader, members: responding, isWhole: responding.length === members.length };
}

/** The voters that could lead now, the leader first. */
export function votersOf({ leader, members }: Status): readonly number[] {
  const voters = members.find(({ place }) => place === leader)?.voters ?? [];
  const healthy = members.filter(({ place, health }) => voters.includes(place) && health === 'ok');
  return [leader, ...healthy.map(({ place }) => place).filter((place) => place !== leader)];
}

/** Returns null on success. */
export async function moveLeader(connection: Connection, to: number): Promise<QuorateError | null> {
  try {
    await requestJson(connection, 'POST', '/v1/leader', { to });
    return null;
  } catch (error) {
    if (error instanceof QuorateError) return error;
    throw error;
  }
}

const puts = 20;
const settleMs = 100;
const settleTries = 30;

/**
 * Returns the number of rows that all members together write per put, provided that no other client
 * writes. Otherwise returns a string with the reason why it is unknown. Throws QuorateError.
 */
export async function rowsOfPut(
  connection: Connection,
  put: (n: number) => ReturnType<Client['put']>,
): Promise<number | string> {
  const before = await untilApplied(connection);
  for (let n = 1; n <= puts; n += 1) await put(n);
  const after = await untilApplied(connection);
  if (before === null || after === null) return 'not all members were up to date';
  if (after.revision !== before.revision + puts)
    return 'other clients wrote during the measurement';
  // The counters start at 0 in each instance of a member, and a new leader writes rows of its own.
  if (after.instances !== before.instances) return 'a member restarted during the measurement';
  return (after.rows - before.rows) / puts;
}

/** Waits until every member has applied all entries. Returns null if that takes too long. */
async function untilApplied(connection: Connection) {
  for (let tries = 0; tries < settleTries; tries += 1) {
    const { members, isWhole } = await statusOf(connection);
    const last = Math.max(...members.map(({ lastIndex }) => lastIndex));
    if (isWhole && members.every(({ appliedIndex }) => appliedIndex === last))
      return {
        revision: members[0]?.revision ?? 0,
        instances: members.map(({ place, boot, term }) => [place, boot, term].join()).join(';'),
        rows: members.reduce((sum, { counters }) => sum + counters.rowsWritten, 0),
      };
    await sleep(settleMs);
  }
  return null;
}
