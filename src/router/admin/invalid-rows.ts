import type { InvalidRow } from '../../control/parse-row.ts';

export function invalidField(rows: readonly Pick<InvalidRow, 'key' | 'message'>[]) {
  return rows.length > 0 && { invalid: rows.map(({ key, message }) => ({ key, error: message })) };
}
