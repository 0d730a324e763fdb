/**
 * Upgrades the registry rows of releases before 0.13.0 to today's form. Each row's parser calls its function here, so
 * no other code sees an old form. The functions keep unknown fields, and write nothing.
 *
 * They cannot invent a fact that an old release did not record, so such a field is optional in today's form too.
 */

import * as v from 'valibot';

/** Versions 0.10.0 to 0.12.0 wrap a round's number of failures in an array if backups are encrypted. */
export const storedFailuresSchema = v.union([v.number(), v.tuple([v.number()])]);

export function upgradeRound<Stored extends { readonly failures: number | [number] }>(
  stored: Stored,
) {
  return { ...stored, failures: Number(stored.failures) };
}

interface StoredTenantRestore {
  readonly result: string;
  readonly failures?: number;
  readonly detail?: string;
  readonly note?: { readonly detail: string; readonly isIncomplete: boolean } | undefined;
}

/** Version 0.2.0 stores only the text of a note, and does not update a `note` that it finds. */
export function upgradeTenantRestore<Stored extends StoredTenantRestore>(stored: Stored): Stored {
  const { result, failures, detail, note } = stored;
  // While there are failures, `detail` is the last error.
  if (failures || note?.detail === detail) return stored;
  if (detail === undefined) return { ...stored, note: undefined };
  const isIncomplete = result !== 'restored' || /older backup|tokens|members/.test(detail);
  return { ...stored, note: { detail, isIncomplete } };
}
