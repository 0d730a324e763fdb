/**
 * Checks the database files before workerd starts. A file that SQLite would reject, or open with data missing, is
 * moved to the directory `damaged`. Its slot then finds an empty database, and knows from its note that the data
 * was lost (node-do/slot/loss.ts).
 */

import { existsSync, renameSync } from 'node:fs';
import { basename, join } from 'node:path';
import { foundingSlots } from '../../../src/common/protocol/limits.ts';
import { memberName, systemTenant } from '../../../src/common/protocol/member.ts';
import { dateMs } from '../../../src/common/runtime/clock.ts';
import {
  damagedDirectory,
  databaseOf,
  databasesDirectory,
  fileSize,
  namesIn,
  objectIdOf,
} from './database-files.ts';
import { noteOlderTenants } from './legacy.ts';
import { notedSlotsIn, tenantsIn } from './notes.ts';
import { createDirectory } from './private-directory.ts';
import { findDamage } from './sqlite-file.ts';

/** workerd's own database, which holds the alarms of all objects. */
const alarmsId = 'metadata';

/**
 * After any loss, the caller must wake the members, so that idle ones set their alarms or request a
 * rebuild.
 */
export function checkDatabases(
  dataDirectory: string,
  isStandalone: boolean,
  log: (line: string) => void,
): { readonly hasLostFiles: boolean } {
  if (isStandalone) noteOlderTenants(dataDirectory);
  const noted = new Set(notedSlotsIn(dataDirectory).map(objectIdOf));
  const found = namesIn(databasesDirectory(dataDirectory)).flatMap(
    (name) => /^([0-9a-f]{64}|metadata)\.sqlite(-wal)?$/.exec(name)?.[1] ?? [],
  );
  const expected = new Set(noted.size > 0 ? [...noted, alarmsId] : []);
  let owners: ReadonlyMap<string, string> | undefined;
  let hasLostFiles = false;
  for (const id of new Set([...expected, ...found])) {
    const problem = checkFile(dataDirectory, id, expected.has(id));
    if (problem === null) continue;
    const file = databaseOf(dataDirectory, id);
    hasLostFiles ||= expected.has(id) || id === alarmsId;
    if (id === alarmsId) {
      log(`The file ${file} ${problem}. It holds only timers, which the members set again`);
      continue;
    }
    owners ??= ownersIn(dataDirectory);
    const advice = noted.has(id)
      ? '. See "A database file is lost" in the troubleshooting guide'
      : '';
    log(`${owners.get(id) ?? 'Unknown tenant'}: the database file ${file} ${problem}${advice}`);
  }
  return { hasLostFiles };
}

/** Returns what is wrong with the file and what was done about it, or null. */
function checkFile(dataDirectory: string, id: string, isExpected: boolean): string | null {
  const file = databaseOf(dataDirectory, id);
  try {
    const damage = findDamage(file);
    if (damage !== null) return `${damage}, and was moved to ${moveAside(dataDirectory, file)}`;
    if (!isExpected || fileSize(file) > 0) return null;
    return existsSync(file) ? 'is empty' : 'is missing';
  } catch (error) {
    return `cannot be checked (${(error as Error).message})`;
  }
}

/** The `-shm` file goes last, so that the next start finds the damage again if this one is interrupted. */
function moveAside(dataDirectory: string, file: string): string {
  createDirectory(damagedDirectory(dataDirectory));
  const name = basename(file).replace('.', `.${dateMs()}.`);
  const target = join(damagedDirectory(dataDirectory), name);
  for (const suffix of ['', '-wal', '-shm'])
    if (existsSync(file + suffix)) renameSync(file + suffix, target + suffix);
  return target;
}

/** Describes the owner of each object ID, for the log. */
export function ownersIn(dataDirectory: string): ReadonlyMap<string, string> {
  const founding = tenantsIn(dataDirectory).flatMap((tenant) =>
    foundingSlots.map((slot) => memberName(tenant, slot)),
  );
  return new Map(
    [...founding, ...notedSlotsIn(dataDirectory)].map((name) => {
      const [tenant, slot] = name.split(/[/@]/);
      const owner = tenant === systemTenant ? 'Tenant registry' : `Tenant ${tenant}`;
      return [objectIdOf(name), `${owner}, member ${slot}`];
    }),
  );
}
