/**
 * On a self-hosted node, each slot that knows of a group has a note, which is a marker file outside
 * its database. An empty or outdated database looks like any other, so only the note reveals that
 * data was lost (node-do/slot/loss.ts).
 */

/** The slots' notes are in this subdirectory of `notes` in the data directory. */
export const slotNotesDirectory = 'databases';

/**
 * The content of a tenant's note (local-tenants.ts). It shows that the tenant's slots
 * have notes too (node/serving/legacy.ts).
 */
export const hasSlotNotesMark = 'slots\n';

/** The file name for the object name `{tenant}/{slot}`. Tenant IDs contain no dots. */
export const noteNameOf = (objectName: string): string => objectName.replace('/', '.');

export const objectNameOf = (noteName: string): string => noteName.replace('.', '/');

/**
 * The Worker's requests to `quorate serve`, which alone may touch the files. An object's ID follows
 * each path.
 */
export const filePaths = {
  /** GET returns the size of the database file in bytes. */
  size: '/size/',
  /** POST marks the file to be shrunk at the next start. */
  defragment: '/defragment/',
  /** DELETE removes the damaged copies of the file. */
  damaged: '/damaged/',
} as const;
