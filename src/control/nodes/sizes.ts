/**
 * Decides which tenants grow when nodes are added.
 *
 * - In a single process a tenant has one member, because several on one disk would be no safer. Once
 *   there are three nodes it grows, unless an operator chose its size.
 * - A tenant that has shrunk with the cluster grows back to the size in its record. A group without a
 *   record keeps that size in the row `shrunk/{id}` until then.
 */

import * as v from 'valibot';
import { hasShrunk, votersMax } from '../../api/cluster/node-list.ts';
import { isDefaultId, type TenantId } from '../../api/member.ts';
import { groupSize } from '../../group/env.ts';
import type { ControlEnv } from '../env.ts';
import { type GroupMove, readGroupMove } from '../members/group-move.ts';
import { parseEach, parseRow } from '../parse-row.ts';
import type { SizeRule } from '../placement.ts';
import {
  type ControlContext,
  commit,
  ignoreConflict,
  implicitKey,
  prefixEnd,
  type Row,
  readRow,
  readRows,
  scanRows,
  tenantKey,
} from '../registry.ts';
import { deletedKey, parseRecord, type TenantRecord } from '../rows/record.ts';

const shrunkPrefix = 'shrunk/';
const parseSize = (row: Row) => parseRow(v.number(), row);

/** The registry's data on a group's size. */
export interface SizeSource {
  readonly record?: TenantRecord;
  readonly hasInvalidRecord?: true;
  /** An implicit tenant has reported that it holds data. */
  readonly isImplicit?: true;
  readonly formerSize?: number;
}

export type Sizes = ReadonlyMap<TenantId, SizeSource>;

/** Throws RegistryError, like all asynchronous functions here. */
export async function readSizes(context: ControlContext): Promise<Sizes> {
  const sizes = new Map<TenantId, SizeSource>();
  const implicit = implicitKey('');
  for await (const rows of scanRows(context, implicit, prefixEnd(implicit)))
    for (const { key } of rows)
      sizes.set(key.slice(implicit.length) as TenantId, { isImplicit: true });
  for (const prefix of [tenantKey(''), deletedKey('')])
    for await (const rows of scanRows(context, prefix, prefixEnd(prefix))) {
      const { valid, invalid } = parseEach(rows, parseRecord);
      for (const record of valid) sizes.set(record.tenant.id, { record });
      // Such a tenant's name is its ID, unless the name has been reused.
      for (const { key } of invalid)
        sizes.set(key.slice(prefix.length) as TenantId, { hasInvalidRecord: true });
    }
  if (!hasShrunk(context.env)) return sizes;
  for await (const rows of scanRows(context, shrunkPrefix, prefixEnd(shrunkPrefix)))
    for (const row of rows) {
      const id = row.key.slice(shrunkPrefix.length) as TenantId;
      sizes.set(id, { ...sizes.get(id), formerSize: parseSize(row) });
    }
  return sizes;
}

/** Whether clients have been able to use the tenant. A successor is stored as deleted until it gets its name. */
export function hasServed({ tenant: { state, updated_at }, stateBefore }: TenantRecord): boolean {
  return (stateBefore ?? state) !== 'creating' && (state !== 'deleted' || updated_at !== undefined);
}

/** The rule for a group that has this many voters now. */
export function sizeRuleOf(
  env: ControlEnv,
  id: TenantId,
  voters: number,
  { record, hasInvalidRecord, formerSize }: SizeSource = {},
): SizeRule {
  if (hasInvalidRecord || (record?.tenant.size === 1 && !record.growsWithNodes)) return 'keep';
  const limit = votersMax(env);
  const followsMemberAdd = isDefaultId(id) && record?.tenant.state !== 'deleted';
  if (limit === Infinity || followsMemberAdd) return 'automatic';
  if (record && !hasServed(record)) return 'keep';
  const size = record?.tenant.size ?? formerSize;
  if (size === undefined || size === 1) return 'automatic';
  return voters < Math.min(size, limit) ? size : 'keep';
}

/** Stores the size of a group without a record that is about to shrink. */
export async function rememberSize(
  context: ControlContext,
  id: TenantId,
  voters: readonly number[],
): Promise<void> {
  const size = await fullSize(context, id, plannedSize(await readGroupMove(context, id), voters));
  const key = shrunkPrefix + id;
  const change = { unchanged: [[key, 0n]], put: [[key, String(size)]], drop: [] } as const;
  await commit(context, change).catch(ignoreConflict);
}

export async function forgetSize(context: ControlContext, id: TenantId): Promise<void> {
  await commit(context, { unchanged: [], put: [], drop: [shrunkPrefix + id] });
}

/**
 * The size of a group without a record. During a move, its voters may include both a member and its successor,
 * or neither. Read the move before the voters, because it may end in between.
 */
export function plannedSize(stored: GroupMove | null, voters: readonly number[]): number {
  if (stored === null) return voters.length;
  const { placement, target, move } = stored;
  const size = placement.wanted?.length ?? target.size;
  if (typeof size === 'number') return size;
  const isPromoted = move.joining.some((slot) => voters.includes(slot));
  return voters.filter((slot) => !(isPromoted && move.leaving.includes(slot))).length;
}

/** The number of voters that a group without a record would have if there were enough nodes. */
export async function fullSize(
  context: ControlContext,
  id: TenantId,
  voters: number,
): Promise<number> {
  const limit = votersMax(context.env);
  if (limit === Infinity || isDefaultId(id)) return voters;
  const row = await readRow(context, shrunkPrefix + id);
  if (row) return parseSize(row);
  return voters >= limit && voters < 3 ? Math.max(voters, groupSize(context.env)) : voters;
}

/** Whether a group without a record, such as the registry, has not regained its size although it could. */
export async function isGrowthOverdue(context: ControlContext): Promise<boolean> {
  const limit = votersMax(context.env);
  if (limit === Infinity) return false;
  const rows = await readRows(context, shrunkPrefix, prefixEnd(shrunkPrefix), 100);
  return rows.some((row) => parseSize(row) <= limit);
}
