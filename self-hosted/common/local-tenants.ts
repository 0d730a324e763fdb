/**
 * The tenants that have a member on this node. The runtime cannot list them, because an object's
 * file is not named after the object. So each member creates a file with its tenant's ID when it
 * starts.
 */

import { parseMemberName, type TenantId } from '../../src/common/protocol/member.ts';
import { perIsolate } from '../../src/common/runtime/isolate.ts';
import { databaseRoom } from './database-room.ts';
import type { ListEnv } from './node-list.ts';
import { hasSlotNotesMark, objectNameOf, slotNotesDirectory } from './slot-notes.ts';

const directoryUrl = 'http://notes/tenants/';
const recordedTenants = perIsolate(() => new Set<TenantId>());

/** Returns true if this node has not had a member of the tenant before. */
export async function recordLocalTenant({ NOTES }: ListEnv, tenant: TenantId): Promise<boolean> {
  if (!NOTES || recordedTenants().has(tenant)) return false;
  recordedTenants().add(tenant);
  try {
    const known = await NOTES.fetch(directoryUrl + tenant, { method: 'HEAD' });
    if (known.ok) return false;
    const response = await databaseRoom().writeNote(() =>
      NOTES.fetch(directoryUrl + tenant, { method: 'PUT', body: hasSlotNotesMark }),
    );
    if (!response.ok) throw new Error(`status ${response.status}`);
  } catch (error) {
    recordedTenants().delete(tenant);
    console.error(`cannot add tenant ${tenant} to this node's list of tenants:`, error);
  }
  return true;
}

export async function listLocalTenants({ NOTES }: ListEnv): Promise<TenantId[]> {
  const response = await NOTES?.fetch(directoryUrl);
  if (!response?.ok) return [...recordedTenants()];
  const files = (await response.json()) as { readonly name: TenantId }[];
  return files.map(({ name }) => name);
}

/** The slots that have a note on this node, which include all that hold data. Throws if they cannot be listed. */
export async function listLocalSlots({ NOTES }: ListEnv, tenant?: string) {
  const response = await NOTES?.fetch(`http://notes/${slotNotesDirectory}/`);
  if (!response || response.status === 404) return [];
  if (!response.ok) throw new Error(`cannot list the notes of slots: status ${response.status}`);
  return ((await response.json()) as { readonly name: string }[])
    .flatMap(({ name }) => parseMemberName(objectNameOf(name)) ?? [])
    .filter((slot) => tenant === undefined || slot.tenant === tenant);
}
