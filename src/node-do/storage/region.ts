/**
 * Records where this object is. Cloudflare uses the hint of the first call to an object, whatever
 * that call is for.
 *
 * An unused founding slot may exist without a hint (legacy.ts), and then looks new. So a founding slot's hint counts
 * only if its group is founded after the hint was saved.
 */
import type { Sql } from '../../kv/common/sql.ts';
import { creationHintTable } from './schema.ts';

/** A second row with this name marks the hint as unconfirmed. */
const unconfirmed = 'unconfirmed';

/** Does nothing if the object has saved a hint before. */
export function saveCreationHint(sql: Sql, hint: string, isConfirmed = true): void {
  if (lastRow(sql) !== null) return;
  sql.run(creationHintTable.create);
  for (const name of isConfirmed ? [hint] : [hint, unconfirmed])
    sql.run('INSERT INTO creation_hint VALUES (?)', name);
}

export function confirmCreationHint(sql: Sql): void {
  if (lastRow(sql) === unconfirmed)
    sql.run('DELETE FROM creation_hint WHERE name = ?', unconfirmed);
}

export function loadCreationHint(sql: Sql): string | null {
  const name = lastRow(sql);
  return name === unconfirmed ? null : name;
}

function lastRow(sql: Sql): string | null {
  if (!sql.first(creationHintTable.find)) return null;
  const row = sql.first('SELECT name FROM creation_hint ORDER BY rowid DESC LIMIT 1');
  return (row?.[0] ?? null) as string | null;
}
