/**
 * How many members a tenant is to have. In a single process it has one, because several on one disk would
 * keep nothing safer. Once there are three nodes it gets as many as new tenants have, unless somebody has
 * chosen its size.
 */
import type { TenantId } from '../../api/member.ts';
import { groupSize } from '../../group/env.ts';
import { type ControlContext, RegistryError, readRows, tenantKey } from '../registry.ts';

/** What the registry's record of a tenant says of its size. */
export interface SizedRecord {
  readonly id: TenantId;
  /** Voting members. */
  readonly size: number;
  /** There is one, which nobody has chosen. */
  readonly growsWithNodes?: boolean | undefined;
}

const pageMax = 1_000;

/** Those that keep their one member. Null: the registry does not answer. */
export async function loneTenants(context: ControlContext): Promise<ReadonlySet<TenantId> | null> {
  try {
    return await chosenIn(context);
  } catch (error) {
    if (error instanceof RegistryError) return null;
    throw error;
  }
}

/** Tenants that the registry does not know have no chosen size. */
async function chosenIn(context: ControlContext): Promise<ReadonlySet<TenantId>> {
  const found = new Set<TenantId>();
  // Otherwise no tenant grows.
  if (groupSize(context.env) === 1) return found;
  for (let from = tenantKey(''); ; ) {
    const rows = await readRows(context, from, 'tenants0', pageMax);
    for (const { text } of rows) {
      const { id, size, growsWithNodes } = JSON.parse(text) as SizedRecord;
      if (size === 1 && !growsWithNodes) found.add(id);
    }
    const last = rows.at(-1);
    if (last === undefined || rows.length < pageMax) return found;
    // No name has a character that stands before a hyphen, so this is the next key.
    from = `${last.key} `;
  }
}
