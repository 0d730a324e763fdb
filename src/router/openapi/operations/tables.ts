/** Queries of tables. */
import type { Operations } from './common.ts';

const table = { keys: 'lots/', columns: { sku: 'string', qty: 'number' }, indexes: [['sku']] };
const problems = [
  'bad-query',
  'bad-record',
  'query-too-large',
  'table-limit',
  'upgrade-required',
] as const;
const result = { next_cursor: null, revision: 14, rows_read: 0, tenant_id: 'default' };

export const tableOperations: Operations = {
  'POST /v1/select': {
    text: 'Select records. Returns the JSON objects of a table that pass the conditions. The caller must be allowed to write all keys.',
    isHarmless: true,
    problems: [...problems, 'snapshot-expired'],
    body: { table, where: { sku: 'A1', qty: { gt: 0 } }, order_by: { qty: 'desc' }, limit: 50 },
    response: { items: [], ...result },
  },
  'POST /v1/aggregate': {
    text: 'Aggregate records. Returns the count, sums and extremes of a table, or of each of its groups. The caller must be allowed to write all keys.',
    isHarmless: true,
    problems: [...problems, 'snapshot-expired'],
    body: { table, sum: ['qty'] },
    response: { groups: [{ count: 0, sum: { qty: 0 } }], ...result },
  },
  'DELETE /v1/copies': {
    text: 'Drop the copies of tables. Every member deletes the copies that queries have built, and the next query builds its own again. No key changes.',
    response: { members: [1, 2, 3] },
  },
};
