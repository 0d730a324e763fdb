/** Brings the files that releases before 0.13.0 have left in a data directory up to date. */

import { appendFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { memberName } from '../../../src/common/protocol/member.ts';
import { hasSlotNotesMark, noteNameOf } from '../../common/slot-notes.ts';
import { fileSize } from './database-files.ts';
import { slotNotesIn, tenantNotesIn, tenantsIn } from './notes.ts';
import { createDirectory } from './private-directory.ts';

/**
 * A data directory of 0.2.0 or older has an empty note for each tenant, and none for its slots. On a standalone server,
 * slot 1 created every tenant. Each tenant is marked afterwards, so that a slot's note stays deleted.
 */
export function noteOlderTenants(dataDirectory: string): void {
  const directory = slotNotesIn(dataDirectory);
  createDirectory(directory);
  for (const tenant of tenantsIn(dataDirectory)) {
    const tenantNote = join(tenantNotesIn(dataDirectory), tenant);
    if (fileSize(tenantNote) > 0) continue;
    appendFileSync(join(directory, noteNameOf(memberName(tenant, 1))), '');
    writeFileSync(tenantNote, hasSlotNotesMark);
  }
}

/** An interrupted defragmentation of 0.12.0 leaves these directories, which handover.ts would mistake for databases. */
export const oldLocksOf = (file: string, copy: string) => [`${copy}.lock`, `${file}.lock`];
