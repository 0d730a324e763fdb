/**
 * Emulates an operator's work on deployments with many tenants (docs/reference/benchmarks.md).
 * Usage: npm run bench:registry -- [TENANTS...]
 */
import { nameOf } from './app/large-backup.ts';
import { measure } from './app/measure.ts';
import { ManyTenants } from './app/registry.ts';

/** Yields a table row for each operation. Throws if a result is wrong. */
async function* measureRegistry(count: number): AsyncGenerator<string[]> {
  let site = new ManyTenants();
  const row = async (name: string, work: () => Promise<unknown>) => [
    name,
    ...(await measure(site, work)),
  ];
  const expectCount = (found: number | undefined, expected: number) => {
    if (found !== expected) throw new Error(`found ${found} tenants instead of ${expected}`);
  };
  await site.populate(count);
  const bytes = site.objects.get('RAFT_NODE _system/1')?.sql.databaseSize ?? 0;
  yield await row(
    `Attention, from Asia (the registry has ${Math.round(bytes / 1e6)} MB)`,
    async () => {
      const { items, totals } = await site.admin(
        'apac',
        'GET',
        'tenants?attention=1&include=implicit&limit=1000',
      );
      expectCount(totals?.tenants, count);
      expectCount(items.length, Math.floor(count / 1_000));
    },
  );
  yield await row("The console's search, from Asia", async () => {
    const query = `sort=bytes&include=implicit&search=${nameOf(count - 1)}`;
    expectCount((await site.admin('apac', 'GET', `tenants?${query}`)).items.length, 1);
  });
  yield await row('A page of 1,000 tenants, from Asia', () =>
    site.admin('apac', 'GET', 'tenants?include=implicit&limit=1000'),
  );
  yield await row("The registry's backup, at 80 commits a second", () => site.backUpRegistry(80));
  site = site.successor();
  yield await row("The registry's restore", () => site.restoreRegistry());
  expectCount(
    (await site.admin('weur', 'GET', 'tenants?sort=bytes&limit=1')).totals?.tenants,
    count,
  );
  site.close();
}

const chosen = process.argv.slice(2).map(Number);
if (!chosen.every((count) => Number.isInteger(count) && count > 0)) {
  console.error('Usage: npm run bench:registry -- [TENANTS...]');
  process.exit(2);
}
console.log(
  '| Tenants | Operation | Emulated time | CPU time | Heap growth |\n|---|---|---|---|---|',
);
for (const count of chosen.length > 0 ? chosen : [1_000, 10_000, 100_000])
  for await (const cells of measureRegistry(count))
    console.log(`| ${[count.toLocaleString('en'), ...cells].join(' | ')} |`);
