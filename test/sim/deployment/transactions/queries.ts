/** Random queries of the keys that the programs write. */
import { type Item, skip, type Transaction, table } from '../../../../client/index.ts';
import type { Run } from '../run.ts';
import type { Filter, Step } from './checker.ts';

const columns = { key: 'string', id: 'number', group: 'number', rank: 'number' } as const;
const tables = [
  table('k/', { columns }),
  table('k/', { columns, indexes: [['group', 'rank'], ['rank']] }),
];

export const recordOf = (key: string, id: number) =>
  JSON.stringify({ key, id, group: id % 3, rank: Math.floor(id / 3) % 4 });

/** Records a step for each page. `reader` is a transaction or a client. */
export async function query(
  run: Run,
  reader: Pick<Transaction, 'select' | 'aggregate'>,
  steps: Step[],
  pagesMax = 2,
): Promise<void> {
  const { random } = run;
  const records = random.pick(tables);
  const filter: Filter = {
    ...random.pick([{}, { groups: [0] }, { groups: [1] }, { groups: [2] }, { groups: [0, 2] }]),
    ...random.pick([{}, {}, { rankBelow: 1 }, { rankBelow: 3 }]),
  };
  const plain = {
    group: { in: filter.groups ?? skip },
    rank: { lt: filter.rankBelow ?? skip },
  } as const;
  // A guard leaves out the conditions inside `OR`.
  const where = run.chance(0.2) ? { OR: [plain] } : plain;
  if (run.chance(0.35)) {
    // These groups show which records were counted.
    const { groups } = await reader.aggregate(records, { where, groupBy: ['key', 'id'] });
    const items = groups.map(({ group: { key, id } }) => [key, recordOf(key, id)] as const);
    steps.push({ type: 'query', where: filter, sign: 0, items, hasMore: false });
    return;
  }
  const [sign, limit] = [random.pick([1, -1, 0] as const), random.integer(0, 3) || undefined];
  const orderBy = sign === 0 ? undefined : ({ rank: sign > 0 ? 'asc' : 'desc' } as const);
  let cursor: string | null = null;
  let after: readonly [string, string] | undefined;
  for (let pages = 0; pages < pagesMax && (pages === 0 || cursor); pages++) {
    const page: { items: readonly Item[]; cursor: string | null } = await reader.select(records, {
      where,
      orderBy,
      limit,
      cursor,
    });
    const items = page.items.map((item) => [item.key, item.text()] as const);
    steps.push({ type: 'query', where: filter, sign, after, items, hasMore: page.cursor !== null });
    [cursor, after] = [page.cursor, items.at(-1)];
  }
}
