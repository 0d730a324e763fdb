/**
 * Reads and stores the sizes of groups (wanted-voters.ts). A group without a record that has shrunk with the cluster
 * keeps its size in the row `shrunk/{id}` until it has grown back.
 */

import * as v from 'valibot';
import { isDefaultId, type TenantId } from '../../../src/common/protocol/member.ts';
import { Unfinished } from '../../../src/control/jobs/job.ts';
import { readGroupMove, sizeToRecord } from '../../../src/control/members/group-move.ts';
import { parseEach, parseRow } from '../../../src/control/parse-row.ts';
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
} from '../../../src/control/registry.ts';
import { deletedKey, parseRecord } from '../../../src/control/rows/record.ts';
import type { Members } from '../../../src/control/rows/size.ts';
import { groupSize } from '../../../src/group/env.ts';
import { groupStatus, newestOf } from '../../../src/group/status.ts';
import { hasShrunk, votersMax } from '../../common/node-list.ts';
import type { SizeSource } from './wanted-voters.ts';

const shrunkPrefix = 'shrunk/';
const parseSize = (row: Row) => parseRow(v.number(), row);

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
        sizes.set(key.slice(prefix.length) as TenantId, { target: 'keep' });
    }
  if (!hasShrunk(context.env)) return sizes;
  for await (const rows of scanRows(context, shrunkPrefix, prefixEnd(shrunkPrefix)))
    for (const row of rows) {
      const id = row.key.slice(shrunkPrefix.length) as TenantId;
      sizes.set(id, { ...sizes.get(id), formerSize: parseSize(row) });
    }
  return sizes;
}

/**
 * Stores the size of a group without a record that is about to shrink. `survivor` stands for a group without a
 * quorum, whose members cannot change meanwhile. Throws Unfinished too.
 */
export async function rememberSize(
  context: ControlContext,
  id: TenantId,
  survivor?: Members,
): Promise<void> {
  const move = await readGroupMove(context, id);
  const group = survivor ?? newestOf(await groupStatus(context.env, id));
  if (!group) throw new Unfinished(`no member of ${id} responds`);
  const size = await sizeToRecord(context, id, move, group);
  const key = shrunkPrefix + id;
  const change = { unchanged: [[key, 0n]], put: [[key, String(size)]], drop: [] } as const;
  await commit(context, change).catch(ignoreConflict);
}

export async function forgetSize(context: ControlContext, id: TenantId): Promise<void> {
  await commit(context, { unchanged: [], put: [], drop: [shrunkPrefix + id] });
}

/** The size to record for a group with these voters, which may have had more before the cluster shrank. */
export async function sizeBeforeShrinking(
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
