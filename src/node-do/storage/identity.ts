/**
 * A slot's stored identity: its incarnation, its boot number, and its group's birth record.
 *
 * A member is the pair (slot, incarnation). Without a birth record, the slot belongs to no group,
 * and refuses every Raft message that does not name the incarnation it has offered.
 */
import { fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type BirthRecord,
  BirthRecordSchema,
  type Tombstone,
  TombstoneSchema,
} from '../../common/gen/peer_pb.js';
import type { Sql } from '../../kv/common/sql.ts';
import type { MemberId } from '../../raft/types.ts';
import { addLeaderColumns, checkSchema, createSchema, hasSchema } from './schema.ts';

export interface Identity {
  readonly incarnation: string;
  /** The boot number of the last instance that sent a message. */
  readonly boot: number;
  readonly birth: BirthRecord | null;
  /** Why this slot has left its group. If it is set, `incarnation` is a fresh one. */
  readonly tombstone: Tombstone | null;
  readonly plan: AlarmPlan;
  /** The last leader instance that `saveBoot` has saved. */
  readonly leaderInstance: LeaderInstance | null;
}

/** A leader, and the boot number of one of its instances. */
export interface LeaderInstance {
  readonly leader: MemberId;
  readonly boot: number;
}

/**
 * The stored reasons for the alarm (upkeep/alarms.ts): the last intervals of the repair and of the
 * lease watchdog in milliseconds, and the wall time at which each is due. 0 means that it is not
 * planned.
 */
export interface AlarmPlan {
  readonly repairMs: number;
  readonly repairAt: number;
  readonly watchMs: number;
  readonly watchAt: number;
}

export const noPlan: AlarmPlan = { repairMs: 0, repairAt: 0, watchMs: 0, watchAt: 0 };

/** Returns null before this slot's first request. Reads two rows, and writes nothing. */
export function loadIdentity(sql: Sql): Identity | null {
  if (!hasSchema(sql)) return null;
  checkSchema(sql);
  // An older store lacks the last columns.
  const row = sql.first('SELECT * FROM raft_identity');
  if (!row) return null;
  const [incarnation, boot, birth, tombstone, ...others] = row.slice(2);
  const [repairMs = 0, repairAt = 0, watchMs = 0, watchAt = 0] = others.map(Number);
  const [leader, leaderBoot] = others.slice(4);
  return {
    incarnation: String(incarnation),
    boot: Number(boot),
    birth: birth instanceof Uint8Array ? fromBinary(BirthRecordSchema, birth) : null,
    tombstone: tombstone instanceof Uint8Array ? fromBinary(TombstoneSchema, tombstone) : null,
    plan: { repairMs, repairAt, watchMs, watchAt },
    leaderInstance: leader ? { leader: leader as MemberId, boot: Number(leaderBoot) } : null,
  };
}

/** The slot offers `incarnation` until a group adopts it. */
export function createIdentity(sql: Sql, incarnation: string): Identity {
  createSchema(sql, incarnation);
  return { incarnation, boot: 0, birth: null, tombstone: null, plan: noPlan, leaderInstance: null };
}

/** Makes the incarnation a member, and deletes any tombstone. */
export function saveBirth(sql: Sql, birth: BirthRecord): void {
  const record = toBinary(BirthRecordSchema, birth);
  sql.run('UPDATE raft_identity SET birth = ?, tombstone = NULL', record);
  savePlan(sql, noPlan);
}

/** Ends the membership. From now on the slot offers `incarnation`. */
export function saveTombstone(sql: Sql, tombstone: Tombstone, incarnation: string): void {
  sql.run(
    'UPDATE raft_identity SET birth = NULL, tombstone = ?, incarnation = ?',
    toBinary(TombstoneSchema, tombstone),
    incarnation,
  );
  savePlan(sql, noPlan);
}

/** Writes an identity with a tombstone into a database that may be empty or outdated. */
export function rewriteIdentity(sql: Sql, { incarnation, boot, tombstone }: Identity): void {
  if (!hasSchema(sql)) createSchema(sql, incarnation);
  saveBoot(sql, boot, null);
  if (tombstone) saveTombstone(sql, tombstone, incarnation);
}

/** Resets the slot as if it had never belonged to a group. It then offers `incarnation`. */
export function saveVacancy(sql: Sql, incarnation: string): void {
  sql.run('UPDATE raft_identity SET birth = NULL, tombstone = NULL, incarnation = ?', incarnation);
  savePlan(sql, noPlan);
}

/**
 * Used in a manual recovery, with a new birth record, because the old incarnation belongs to the
 * old group.
 */
export function saveIncarnation(sql: Sql, incarnation: string): void {
  sql.run('UPDATE raft_identity SET incarnation = ?', incarnation);
}

export function savePlan(sql: Sql, { repairMs, repairAt, watchMs, watchAt }: AlarmPlan): void {
  sql.run(
    'UPDATE raft_identity SET repair_ms = ?, repair_at = ?, watch_ms = ?, watch_at = ?',
    repairMs,
    repairAt,
    watchMs,
    watchAt,
  );
}

/**
 * A leader that wakes also wakes its followers, so a follower saves both new boot numbers in one
 * row. `leaderInstance` is null if the leader's has not changed.
 */
export function saveBoot(sql: Sql, boot: number, leaderInstance: LeaderInstance | null): void {
  if (!leaderInstance) {
    sql.run('UPDATE raft_identity SET boot = ?', boot);
    return;
  }
  addLeaderColumns(sql);
  const { leader, boot: leaderBoot } = leaderInstance;
  const query = 'UPDATE raft_identity SET boot = ?, leader = ?, leader_boot = ?';
  sql.run(query, boot, leader, leaderBoot);
}
