/** Asks a tenant's members who leads and how many rows a write takes, and moves the leadership. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { MemberStatus } from '../../../api/member.ts';
import { type Client, QuorateError } from '../../../client/index.ts';
import { ask } from '../ask.ts';
import type { Connection } from '../connection.ts';

type Member = MemberStatus & { readonly health?: string };

export interface Status {
  /** The place that leads. */
  readonly leader: number;
  readonly members: readonly Member[];
  /** Whether every member has answered. */
  readonly isWhole: boolean;
}

/** Null: there is no leader, or the caller may not ask. */
export async function statusOrNull(connection: Connection): Promise<Status | null> {
  try {
    return await statusOf(connection);
  } catch (error) {
    if (error instanceof QuorateError) return null;
    throw error;
  }
}

async function statusOf(connection: Connection): Promise<Status> {
  const { leader, members } = await ask<{
    leader: number;
    members: (Member | { readonly place: number; readonly error: string })[];
  }>(connection, 'GET', '/v1/status');
  const answered = members.filter((member): member is Member => 'born' in member && member.born);
  return { leader, members: answered, isWhole: answered.length === members.length };
}

/** The voters that could lead now, the leader first. */
export function votersOf({ leader, members }: Status): readonly number[] {
  const voters = members.find(({ place }) => place === leader)?.voters ?? [];
  const well = members.filter(({ place, health }) => voters.includes(place) && health === 'ok');
  return [leader, ...well.map(({ place }) => place).filter((place) => place !== leader)];
}

/** Null: that place leads. */
export async function moveLeader(connection: Connection, to: number): Promise<QuorateError | null> {
  try {
    await ask(connection, 'POST', '/v1/leader', { to });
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
 * Rows that all members together write for a put, if nobody else writes. Text: why that is not known.
 * Throws QuorateError.
 */
export async function rowsOfPut(
  connection: Connection,
  put: (n: number) => ReturnType<Client['put']>,
): Promise<number | string> {
  const before = await settled(connection);
  for (let n = 1; n <= puts; n += 1) await put(n);
  const after = await settled(connection);
  if (before === null || after === null) return 'not all members were up to date';
  if (after.revision !== before.revision + puts)
    return 'other clients wrote during the measurement';
  // Counters begin at 0 in each life of a member, and a new leader writes rows of its own.
  if (after.lives !== before.lives) return 'a member restarted during the measurement';
  return (after.rows - before.rows) / puts;
}

/** When every member has applied all there is. Null: that takes too long. */
async function settled(connection: Connection) {
  for (let tries = 0; tries < settleTries; tries += 1) {
    const { members, isWhole } = await statusOf(connection);
    const last = Math.max(...members.map(({ lastIndex }) => lastIndex));
    if (isWhole && members.every(({ appliedIndex }) => appliedIndex === last))
      return {
        revision: members[0]?.revision ?? 0,
        lives: members.map(({ place, boot, term }) => [place, boot, term].join()).join(';'),
        rows: members.reduce((sum, { counters }) => sum + counters.rowsWritten, 0),
      };
    await sleep(settleMs);
  }
  return null;
}
