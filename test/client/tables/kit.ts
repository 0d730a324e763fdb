/** The table and the helpers that the tests of queries share. */
import { transform } from 'esbuild';
import { type Client, table } from '../../../client/index.ts';
import { moduleIn } from '../../support/documented-workers.ts';
import type { VirtualTenant } from '../transaction/virtual.ts';

export const lots = table('lots/', {
  columns: { sku: 'string', expires: 'string', qty: 'number' },
  indexes: [['sku', 'expires']],
});

export const lot = (sku: string, expires = '2027', qty = 1) => ({ sku, expires, qty });

export const keysOf = ({ items }: { items: readonly { key: string }[] }) =>
  items.map(({ key }) => key);

/** Creates `count` records, from `${prefix}100000` on. */
export async function load(
  db: Client,
  count: number,
  recordOf: (n: number) => object = (n) => lot(`s${n % 10}`, `${2000 + (n % 97)}`, n % 7),
  prefix = 'lots/',
): Promise<void> {
  for (let from = 0; from < count; from += 125) {
    const then = Array.from({ length: Math.min(125, count - from) }, (_, at) => {
      const key = prefix + (100_000 + from + at);
      return { type: 'put', key, value: recordOf(from + at) } as const;
    });
    await db.txn({ then });
  }
}

export async function api(tenant: VirtualTenant, method: string, path: string, body?: object) {
  const init = { method, headers: { authorization: 'Bearer secret' }, body: JSON.stringify(body) };
  const response = await tenant.store().fetch(`https://quorate${path}`, init);
  return { status: response.status, json: Object(await response.json()) };
}

export async function compact(tenant: VirtualTenant, physical = true): Promise<void> {
  const { revision } = await tenant.db.put('compacted', '');
  await api(tenant, 'POST', '/v1/compact', { revision, physical });
}

/** The names of the copies that a member has in SQLite. */
export function copiesIn({ members }: VirtualTenant, slot = members.leader() as number): string[] {
  const names = "SELECT name FROM sqlite_master WHERE type = 'table' AND name LIKE 'kv_copies_%'";
  const all = members.sql(slot).all(names).flat().map(String);
  return all.filter((name) => name !== 'kv_copies_budget');
}

/** Runs the code blocks of a page of the manual as one module. */
export async function importPage(name: Parameters<typeof moduleIn>[0]) {
  const source = moduleIn(name)
    .replace('quorate/client', import.meta.resolve('../../../client/index.ts'))
    .replace("'valibot'", `'${import.meta.resolve('valibot')}'`);
  const { code } = await transform(source, { loader: 'ts' });
  return import(`data:text/javascript,${encodeURIComponent(code)}`);
}
