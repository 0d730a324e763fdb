/** The notes in which the Worker lists this node's tenants and slots. */

import { join } from 'node:path';
import { memberName, parseMemberName } from '../../../src/common/protocol/member.ts';
import { objectNameOf, slotNotesDirectory } from '../../common/slot-notes.ts';
import { notesIn } from './cluster-file.ts';
import { namesIn } from './database-files.ts';

export const slotNotesIn = (dataDirectory: string) =>
  join(notesIn(dataDirectory), slotNotesDirectory);
export const tenantNotesIn = (dataDirectory: string) => join(notesIn(dataDirectory), 'tenants');

// Both directories may hold other files, such as the temporary ones that workerd leaves after a crash.
export const tenantsIn = (dataDirectory: string) =>
  namesIn(tenantNotesIn(dataDirectory)).filter((name) => parseMemberName(memberName(name, 1)));
export const notedSlotsIn = (dataDirectory: string) =>
  namesIn(slotNotesIn(dataDirectory)).map(objectNameOf).filter(parseMemberName);
