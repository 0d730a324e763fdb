/**
 * `node bench/client.ts` measures the overhead of the client library compared with plain `fetch`.
 * Each sends 10,000 puts and gets of 256 bytes, 64 at a time. They alternate every 250 requests, so
 * other load on the machine slows both. The CPU time is that of this process alone.
 */
import { connect } from '../client/index.ts';
import { withServer } from '../test/support/server.ts';

const slices = 20;
const warmUpSlices = 2;
const keysPerSlice = 250;
const concurrency = 64;
const value = 'x'.repeat(256);

type Work = (key: string) => Promise<unknown>;

interface Cost {
  readonly ms: number;
  readonly cpuMs: number;
}

async function costOf(works: readonly Work[]): Promise<Cost> {
  const startMs = performance.now();
  const cpu = process.cpuUsage();
  for (const work of works) {
    let next = 0;
    const worker = async () => {
      while (next < keysPerSlice) await work(`k${next++}`);
    };
    await Promise.all(Array.from({ length: concurrency }, worker));
  }
  const { user, system } = process.cpuUsage(cpu);
  return { ms: performance.now() - startMs, cpuMs: (user + system) / 1_000 };
}

await withServer({}, async ({ url }) => {
  const db = connect(url, { once: false });
  const pathOf = (key: string) => `${url}/v1/kv/${key}`;
  const bare: readonly Work[] = [
    async (key) => (await fetch(pathOf(key), { method: 'PUT', body: value })).json(),
    async (key) => (await fetch(pathOf(key))).text(),
  ];
  const library: readonly Work[] = [
    (key) => db.put(key, value),
    async (key) => (await db.get(key))?.text(),
  ];
  const costs: Record<'bare' | 'library', Cost[]> = { bare: [], library: [] };
  const run = async (name: keyof typeof costs, works: readonly Work[]) => {
    costs[name].push(await costOf(works));
  };
  for (let slice = 0; slice < slices + warmUpSlices; slice++) {
    if (slice % 2 === 0) await run('library', library);
    await run('bare', bare);
    if (slice % 2 === 1) await run('library', library);
  }
  // The median ignores the slices that other load on the machine has slowed down.
  const medianOf = (all: readonly number[]) => all.toSorted((x, y) => x - y)[all.length >> 1] ?? 0;
  const sumOf = (all: readonly number[]) => all.reduce((sum, sample) => sum + sample, 0);
  const report = (
    label: string,
    unit: keyof Cost,
    aggregate: (all: readonly number[]) => number,
  ) => {
    const [bareMs = 0, libraryMs = 0] = [costs.bare, costs.library].map((all) =>
      aggregate(all.slice(warmUpSlices).map((cost) => cost[unit])),
    );
    const ratio = (libraryMs / bareMs).toFixed(2);
    console.log(
      `${label}  fetch ${Math.round(bareMs)}, library ${Math.round(libraryMs)}: ${ratio} x`,
    );
  };
  report('ms in all       ', 'ms', sumOf);
  report('ms, median slice', 'ms', medianOf);
  report('CPU ms in all   ', 'cpuMs', sumOf);
});
// Open connections would keep the process alive for several seconds.
process.exit(0);
