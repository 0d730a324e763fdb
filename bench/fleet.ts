/** Emulates the backups and the recovery of many small stores (docs/reference/benchmarks.md). */
import { parseArgs } from 'node:util';
import { transformSync } from 'esbuild';
import { backupKey } from '../test/support/backup-keys.ts';
import { releasedScript } from '../test/support/released-worker.ts';
import { bundleFile, compile } from './app/bundle.ts';
import { type Counting, countings, Stores } from './app/stores.ts';

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { calls: { type: 'string', default: 'uncounted' }, release: { type: 'string' } },
});
const counts = positionals.map(Number);
const counting = values.calls as Counting;
if (
  !countings.includes(counting) ||
  !counts.every((count) => Number.isInteger(count) && count > 0)
) {
  console.error(
    `Usage: npm run bench:fleet -- [--calls ${countings.join('|')}] [--release VERSION] [STORES...]`,
  );
  process.exit(2);
}

async function measure(
  count: number,
  calls: Counting,
  release?: string,
  hasKey = false,
): Promise<void> {
  const bundle = release
    ? compile(transformSync(releasedScript(`worker-${release}.js`), { format: 'cjs' }).code)
    : await bundleFile('src/index.ts');
  let site = new Stores(bundle, calls, hasKey ? { QUORATE_BACKUP_KEYS: backupKey(1).text } : {});
  await site.populate(count);
  await site.backUp();
  // Like every night's round, the second one also deletes a backup of each store.
  await site.world.pass(60_000);
  const earlier = site.bucket.names('c');
  const roundSeconds = await site.backUp();
  const files = site.bucket.names('c');
  const saved = files.filter((name) => !earlier.includes(name)).length;
  if (saved !== count) throw new Error(`the round has saved ${saved} of ${count} stores`);
  site = site.lose();
  const rates = [roundSeconds, await site.recover()].map((time) => (count / time).toFixed(1));
  const cells = [
    release ?? `This one${hasKey ? ', with a key' : ''}`,
    calls,
    count,
    ...rates,
    await site.verify(count),
  ];
  console.log(`| ${cells.join(' | ')} |`);
  site.close();
}

console.log(
  '| Version | Calls to objects | Stores | Backups a second | Recoveries a second | On another continent |\n|---|---|---|---|---|---|',
);
for (const count of counts.length > 0 ? counts : [200, 2_000])
  for (const hasKey of values.release ? [false] : [false, true])
    await measure(count, counting, values.release, hasKey);
if (process.argv.length === 2) {
  await measure(60, 'per-object');
  for (const release of [undefined, '0.8.1']) await measure(60, 'per-request', release);
}
