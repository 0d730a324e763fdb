/** Button labels and sentences that state what a write will do. Deletions always come first. */
import { displayName } from '../../../core/names.ts';
import { count, pluralize } from '../../../shared/text.ts';
import type { Mutation } from './steps.ts';

/** In a production tenant, changing this many keys requires typing the tenant's name. */
export const largeChangeKeys = 10;

/** Returns a label such as "Revert: delete 79 keys, restore 3". */
export function revertLabel(deleted: number, restored: number): string {
  if (deleted === 0) return `Revert: restore ${pluralize(restored, 'key')}`;
  return `Revert: delete ${pluralize(deleted, 'key')}${restored > 0 ? `, restore ${count(restored)}` : ''}`;
}

/** Returns a label such as "Write 3 changes" or "Delete 2 keys, write 1". */
export function writeLabel(mutations: readonly Mutation[]): string {
  const written = mutations.filter(({ after }) => after !== null).length;
  const deleted = mutations.length - written;
  if (deleted === 0) return `Write ${pluralize(written, 'change')}`;
  return `Delete ${pluralize(deleted, 'key')}${written > 0 ? `, write ${count(written)}` : ''}`;
}

const namesShownMax = 5;

/** Names the first of `total` keys that a write deletes. */
export function deletionText(names: readonly string[], total = names.length): string {
  const shown = names.slice(0, namesShownMax).map((name) => displayName(name));
  if (shown.length === 0) return `This deletes ${pluralize(total, 'key')}.`;
  const more = total > shown.length ? ` and ${pluralize(total - shown.length, 'more key')}` : '';
  return `This deletes ${shown.join(', ')}${more}.`;
}
