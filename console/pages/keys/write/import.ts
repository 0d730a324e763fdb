/** Plans the import of a file. This module loads on demand, because it includes the parsers. */
import type { Entry } from '../../../../src/transfer/entry.ts';
import type { Format } from '../../../../src/transfer/formats.ts';
import { Import } from '../../../../src/transfer/import.ts';
import { readKeyFile } from '../../../../src/transfer/read-file.ts';
import type { Stored } from '../../../../src/transfer/stored.ts';
import { displayName, nameOf, nameToBytes } from '../../../core/names.ts';
import { clientOf } from '../../../core/service.ts';
import { pluralize } from '../../../shared/text.ts';
import { itemIn } from '../state/wire.ts';
import { replacement } from './expiry.ts';
import type { Plan } from './plan.ts';
import type { Mutation } from './steps.ts';

interface ImportOptions {
  /** Like `quorate import --prefix`. If it is empty, the keys keep the names that the file has. */
  readonly folder: string;
  readonly format: Format | undefined;
  readonly overwrites: boolean;
}

export async function planImport(
  tenant: string,
  file: File,
  { folder, format, overwrites }: ImportOptions,
): Promise<Plan> {
  const db = clientOf(tenant);
  const prefix = folder === '' ? undefined : nameToBytes(folder);
  const keys = readKeyFile(new Uint8Array(await file.arrayBuffer()), file.name, { format, prefix });
  const mutations: Mutation[] = [];
  const counts = { skip: 0, expired: 0, unchanged: 0, conflict: 0 };
  await new Import(db, keys, overwrites ? 'overwrite' : 'skip').check((entry, action, stored) => {
    if (action === 'create' || action === 'overwrite') mutations.push(mutationOf(entry, stored));
    else counts[action] += 1;
  });
  const notes = keys.warnings.map((warning) => `Warning: ${warning}.`);
  if (counts.skip > 0)
    notes.push(
      `${pluralize(counts.skip, 'existing key differs', 'existing keys differ')} from the file and will not be overwritten.`,
    );
  if (counts.expired > 0)
    notes.push(
      `${pluralize(counts.expired, 'key has', 'keys have')} already expired and will be skipped.`,
    );
  return {
    title: `Import ${file.name} into ${displayName(folder) || tenant}`,
    done: 'Imported',
    mutations: mutations.toSorted((a, b) => (a.name < b.name ? -1 : 1)),
    hasCompanions: true,
    notes,
  };
}

function mutationOf(entry: Entry, stored: Stored | null): Mutation {
  const [name, before] = [nameOf(entry.key), stored && itemIn(stored.item.toJSON())];
  const mutation = replacement(name, entry, before, stored?.metadata);
  return mutation.attributes?.note ? mutation : { name, before, after: entry.value };
}
