/**
 * Deletes the databases that a conversion (handover.ts) has left on nodes that do not host their slots. No member opens
 * them again, so a purge would not erase them.
 *
 * A file's name is a hash of its tenant and slot, so the names are computed from the tenants of all nodes.
 */
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Certificates } from '../../../cli/system/certificates.ts';
import { foundingSlots } from '../../../src/common/protocol/limits.ts';
import { memberName, parseMemberName, type TenantId } from '../../../src/common/protocol/member.ts';
import { firstSlotOfJoined, firstVersion, ringPositionOf } from '../../common/node-list.ts';
import { type CopyVerdict, copiesPath, tenantsPath } from '../../common/nodes.ts';
import { noteNameOf, slotNotesDirectory } from '../../common/slot-notes.ts';
import { type Cluster, listOf, notesIn, numberOf, withSavedNodeList } from './cluster-file.ts';
import { databaseOf, objectIdOf } from './database-files.ts';
import { nodesOf, post } from './peer-http.ts';

const responseTimeoutMs = 15_000;
const firstPauseMs = 5_000;
const pauseMsMax = 3_600_000;
const ringSlots = Array.from({ length: firstSlotOfJoined - 1 }, (_, at) => at + 1);

/** Retries for about an hour and a half, and then leaves the rest to the next start. Its pauses do not keep the process alive. */
export async function keepDeletingUnusedCopies(
  dataDirectory: string,
  cluster: Cluster,
  tls: () => Certificates | null,
  log: (line: string) => void,
): Promise<void> {
  for (let pauseMs = firstPauseMs; pauseMs < pauseMsMax; pauseMs *= 2) {
    await sleep(pauseMs, undefined, { ref: false });
    try {
      if (await deleteUnusedCopies(dataDirectory, cluster, tls(), log)) return;
    } catch (error) {
      log(`Cannot delete unused copies of databases: ${(error as Error).message}`);
    }
  }
}

/** Returns false if a later attempt may delete more. */
export async function deleteUnusedCopies(
  dataDirectory: string,
  cluster: Cluster,
  tls: Certificates | null,
  log: (line: string) => void,
): Promise<boolean> {
  const newest = withSavedNodeList(dataDirectory, cluster);
  const [list, own] = [listOf(newest), numberOf(newest)];
  const nodes = nodesOf(newest);
  const query = async <T>({ url, headers }: (typeof nodes)[number], path: string) => {
    const signal = AbortSignal.timeout(responseTimeoutMs);
    return post(url + path, {}, tls, signal, headers)
      .then((response) => json(response) as Promise<T>)
      .catch(() => null);
  };
  const lists = await Promise.all(nodes.map((node) => query<TenantId[]>(node, tenantsPath)));
  const tenants = lists.flatMap((found) => (Array.isArray(found) ? found : []));
  let isDone = lists.every(Array.isArray);
  for (const tenant of new Set(tenants)) {
    if (!parseMemberName(memberName(tenant, 1))) continue;
    // Client requests pass through this process too.
    await sleep(0);
    const fileOf = (slot: number) =>
      databaseOf(dataDirectory, objectIdOf(memberName(tenant, slot)));
    const isCopy = (slot: number) => {
      const { node, since } = ringPositionOf(list, tenant, slot);
      // A slot that this node has inherited uses another file (`suffixOf`).
      return (node !== own || since !== firstVersion) && existsSync(fileOf(slot));
    };
    // Every group has queried the founding slots, which left a file for each.
    if (!foundingSlots.some(isCopy)) continue;
    let verdict: CopyVerdict | null = null;
    for (const node of nodes) verdict ??= await query<CopyVerdict>(node, copiesPath + tenant);
    if (verdict !== 'complete' && verdict !== 'purged') {
      log(`Tenant ${tenant}: keeping its unused database copies until all its members respond`);
      isDone = false;
      continue;
    }
    // The founding slots go last, so that the next attempt notices an interrupted one.
    for (const slot of ringSlots.filter(isCopy).reverse()) {
      const { node, since } = ringPositionOf(list, tenant, slot);
      // If the slot's first node was lost, today's group may have started empty under the same ID.
      if (verdict === 'complete' && (node === 0 || since !== firstVersion)) {
        log(`Tenant ${tenant}: keeping the unused copy ${fileOf(slot)}, whose node was removed`);
        continue;
      }
      const note = noteNameOf(memberName(tenant, slot));
      rmSync(join(notesIn(dataDirectory), slotNotesDirectory, note), { force: true });
      for (const suffix of ['-shm', '-wal', '']) rmSync(fileOf(slot) + suffix, { force: true });
    }
  }
  return isDone;
}
