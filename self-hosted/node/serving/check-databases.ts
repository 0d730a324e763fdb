/**
 * Checks the database files before workerd starts. A file that SQLite would reject, or open with data missing, is
 * moved to the directory `damaged`. Its slot then finds an empty database, and knows from its note that the data
 * was lost (node-do/slot/loss.ts).
 */
import { appendFileSync, existsSync, renameSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { foundingSlots } from '../../../src/common/protocol/limits.ts';
import { memberName, parseMemberName, systemTenant } from '../../../src/common/protocol/member.ts';
import { dateMs } from '../../../src/common/runtime/clock.ts';
import {
  hasSlotNotesMark,
  noteNameOf,
  objectNameOf,
  slotNotesDirectory,
} from '../../common/slot-notes.ts';
import { notesIn } from './cluster-file.ts';
import {
  damagedDirectory,
  databaseOf,
  databasesDirectory,
  fileSize,
  namesIn,
  objectIdOf,
} from './database-files.ts';
import { createDirectory } from './private-directory.ts';
import { findDamage } from './sqlite-file.ts';

/** workerd's own database, which holds the alarms of all objects. */
const alarmsId = 'metadata';

const slotNotesIn = (dataDirectory: string) => join(notesIn(dataDirectory), slotNotesDirectory);
const tenantNotesIn = (dataDirectory: string) => join(notesIn(dataDirectory), 'tenants');

// Both directories may hold other files, such as the temporary ones that workerd leaves after a crash.
const tenantsIn = (dataDirectory: string) =>
  namesIn(tenantNotesIn(dataDirectory)).filter((name) => parseMemberName(memberName(name, 1)));
const notedSlotsIn = (dataDirectory: string) =>
  namesIn(slotNotesIn(dataDirectory)).map(objectNameOf).filter(parseMemberName);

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

/**
 * A data directory of 0.2.0 or older records only the tenants, not their
 * slots. On a standalone server, slot 1 created every tenant. Each tenant is marked afterwards, so
 * that a slot's note stays deleted.
 */
function noteOlderTenants(dataDirectory: string): void {
  const directory = slotNotesIn(dataDirectory);
  createDirectory(directory);
  for (const tenant of tenantsIn(dataDirectory)) {
    const tenantNote = join(tenantNotesIn(dataDirectory), tenant);
    if (fileSize(tenantNote) > 0) continue;
    appendFileSync(join(directory, noteNameOf(memberName(tenant, 1))), '');
    writeFileSync(tenantNote, hasSlotNotesMark);
  }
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
