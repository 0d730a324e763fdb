/** Emulates the backups and the recovery of many small tenants (docs/reference/benchmarks.md). */
import { parseArgs } from 'node:util';
import { transformSync } from 'esbuild';
import { assumed } from '../cli/commands/drill/assumed.ts';
import { backupKey } from '../test/support/backup-keys.ts';
import { releasedScript } from '../test/support/released-worker.ts';
import { bundleFile, compile } from './app/bundle.ts';
import { type Counting, countings, Stores } from './app/stores.ts';
import { type Delays, idealDelays, reportedDelays } from './support/cloudflare.ts';

const delaysByName: Readonly<Record<string, Delays>> = {
  ideal: idealDelays,
  'slow-commits': { ...idealDelays, commitMs: 30 },
  'near-bucket': reportedDelays,
  'distant-bucket': { ...reportedDelays, bucketMs: assumed.distantBucketMs },
};

interface Row {
  readonly count: number;
  readonly delays?: string;
  readonly calls?: Counting;
  readonly key?: boolean;
  readonly release?: boolean;
}

const published: readonly Row[] = [
  { count: 200 },
  { count: 200, key: true },
  { count: 2_000 },
  { count: 2_000, delays: 'slow-commits' },
  { count: 200, delays: 'near-bucket' },
  { count: 200, delays: 'distant-bucket' },
  { count: 60, calls: 'per-object' },
  { count: 60, calls: 'per-request' },
];

const text = { type: 'string' } as const;
const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { calls: text, delays: text, release: { type: 'boolean' }, key: { type: 'boolean' } },
});
const given = values as Omit<Row, 'count'>;
const counts = positionals.map(Number);
if (
  !countings.includes(given.calls ?? 'uncounted') ||
  !Object.hasOwn(delaysByName, given.delays ?? 'ideal') ||
  !counts.every((count) => Number.isInteger(count) && count > 0)
) {
  console.error(
    `Usage: npm run bench:fleet -- [--calls ${countings.join('|')}] [--delays ${Object.keys(delaysByName).join('|')}] [--key] [--release] [TENANTS...]`,
  );
  process.exit(2);
}

async function measure({ count, delays = 'ideal', calls = 'uncounted', key, release }: Row) {
  const bundle = release
    ? compile(transformSync(releasedScript(), { format: 'cjs' }).code)
    : await bundleFile('src/index.ts');
  // A tenant is saved again for two hours after its last write.
  const vars = { BACKUP_EVERY: '1h', ...(key && { QUORATE_BACKUP_KEYS: backupKey(1).text }) };
  let site = new Stores(bundle, calls, vars);
  site.delays = delaysByName[delays] ?? idealDelays;
  await site.populate(count);
  await site.backUp();
  // Like every night's round, the second one also deletes a backup of each tenant.
  const earlier = new Set(site.bucket.names('c'));
  const roundSeconds = await site.backUp();
  const saved = site.bucket.names('c').filter((name) => !earlier.has(name)).length;
  if (saved !== count) throw new Error(`the round has saved ${saved} of ${count} tenants`);
  const { deepestCall } = site;
  site = site.lose();
  const rates = [roundSeconds, await site.recover()].map((time) => (count / time).toFixed(1));
  const version = release ?? `This one${key ? ', with a key' : ''}`;
  const moved = await site.verify(count);
  const depths = `${deepestCall}, ${site.deepestCall}`;
  console.log(`| ${[version, calls, delays, count, ...rates, moved, depths].join(' | ')} |`);
  site.close();
}

console.log(
  '| Version | Calls to objects | Delays | Tenants | Backups a second | Recoveries a second | On another continent | Deepest call before and during the recovery |\n|---|---|---|---|---|---|---|---|',
);
const chosen = (counts.length > 0 ? counts : [200, 2_000]).map((count) => ({ ...given, count }));
for (const row of process.argv.length === 2 ? published : chosen) await measure(row);
