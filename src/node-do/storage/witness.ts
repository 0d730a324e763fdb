/**
 * Records whether this member is a witness, whose hash counts as evidence against other members
 * (consensus rule 18). A member that joined later or installed a snapshot has copied a leader's
 * data, including any wrong values. It is not a witness until a later check finds all voters equal.
 */
import type { BirthRecord } from '../../common/gen/peer_pb.js';
import type { Sql } from '../../kv/common/sql.ts';
import type { MemberId } from '../../raft/types.ts';
import { fromWireMember } from '../codec.ts';
import { witnessTable } from './schema.ts';

export function isWitness(sql: Sql, birth: BirthRecord, self: MemberId): boolean {
  const row = sql.first(witnessTable.find) && sql.first('SELECT witness FROM member_witness');
  if (row) return row[0] === self;
  const founders = birth.founding?.voters.map(fromWireMember) ?? [];
  return birth.foundersAreWitnesses && founders.includes(self);
}

/** Call this in the transaction that installs a snapshot of this revision. */
export function recordCopy(sql: Sql, revision: number): void {
  sql.run(witnessTable.create);
  sql.run('INSERT OR REPLACE INTO member_witness VALUES (1, ?, NULL)', revision);
}

/**
 * Records that all voters had the same hash at this revision. A revision that the last snapshot
 * includes is ignored, because its hash may describe the data that the snapshot replaced.
 */
export function recordAgreement(sql: Sql, self: MemberId, revision: number): void {
  sql.run(witnessTable.create);
  sql.run('INSERT OR IGNORE INTO member_witness VALUES (1, 0, NULL)');
  sql.run('UPDATE member_witness SET witness = ? WHERE copied_revision < ?', self, revision);
}
