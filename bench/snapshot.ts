/**
 * `npm run bench:snapshot` measures what a snapshot of a large tenant costs its sender and its
 * receiver: how long it blocks a turn of the leader and of a distant follower, and their memory
 * use. It uses SQLite files in a temporary directory, which need three times the size of the
 * tenant. src/node-do/peers/README.md describes the chunks.
 *
 * - `--megabytes 1024`: the total size of the values
 * - `--value 1024`: the size of each value in bytes
 * - `--leases 10000`: the number of leases, each with one key
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { joinBytes } from '../src/common/util/bytes.ts';
import { encodeBatch } from '../src/kv/common/batch.ts';
import type { Chunk } from '../src/kv/snapshot/source.ts';
import { StateMachine } from '../src/kv/state-machine.ts';
import { chunksPerMessageMax } from '../src/node-do/peers/chunk-sender.ts';
import { defaultLimits } from '../src/node-do/storage/member-storage.ts';
import { bytes, grant, put } from '../test/kv/support.ts';
import { NodeSql } from '../test/support/node-sql.ts';
import { median, percentile } from './support/statistics.ts';

const commandsPerEntry = 1_000;
const mebibyte = 1024 * 1024;
const snapshotId = 's';

interface Member {
  readonly sql: NodeSql;
  readonly machine: StateMachine;
}

function createMember(path: string): Member {
  const sql = new NodeSql(path);
  // Durability is turned off, so that the CPU work is measured rather than the disk.
  sql.database.exec('PRAGMA synchronous = OFF');
  StateMachine.create(sql);
  return { sql, machine: StateMachine.open(sql) };
}

function fill({ sql, machine }: Member, keys: number, valueBytes: number, leases: number): void {
  const value = new Uint8Array(valueBytes).fill(120);
  const nextEntry = (commands: readonly Uint8Array[]) => {
    const applied = machine.apply(machine.appliedIndex + 1, encodeBatch(commands));
    if (!applied.ok || applied.results.some(({ ok }) => !ok)) throw new Error('a write is refused');
  };
  for (let from = 0; from < keys; from += commandsPerEntry) {
    const numbers = Array.from(
      { length: Math.min(commandsPerEntry, keys - from) },
      (_, at) => from + at,
    );
    const leased = numbers.filter((number) => number < leases);
    sql.transaction(() => {
      nextEntry(leased.map((number) => grant(BigInt(number + 1), 86_400n)));
      nextEntry(
        numbers.map((number) => {
          // The keys are written in scattered order, as in most histories.
          const key = bytes(`key/${(number * 7_919) % keys}`);
          return put({ key, value, lease: number < leases ? BigInt(number + 1) : 0n });
        }),
      );
      machine.saveProgress();
    });
  }
}

interface Costs {
  readonly readMs: number[];
  readonly receiveMs: number[];
  bytes: number;
  residentMax: number;
}

/** Reads the chunks of one message. The host reads each chunk in a separate event. */
function read({ machine }: Member, from: string, readMs: number[]): Chunk {
  const parts: Uint8Array[] = [];
  let next: string | null = from;
  while (next !== null && parts.length < chunksPerMessageMax) {
    const begunAt = performance.now();
    const chunk = machine.readChunk(snapshotId, next, defaultLimits.chunkBytesMax);
    if (!chunk) throw new Error('the snapshot is gone');
    readMs.push(performance.now() - begunAt);
    parts.push(chunk.data);
    next = chunk.next;
  }
  return { data: joinBytes(parts), next };
}

/** Uses one transaction per message, as the host does for a distant sender. */
function transferSnapshot(from: Member, to: Member): Costs {
  const costs: Costs = { readMs: [], receiveMs: [], bytes: 0, residentMax: 0 };
  from.sql.transaction(() => from.machine.openSnapshot(snapshotId));
  for (let cursor: string | null = ''; cursor !== null;) {
    const chunk = read(from, cursor, costs.readMs);
    const readAt = performance.now();
    to.sql.transaction(() => {
      to.machine.beginReceive(snapshotId);
      to.machine.receiveChunk(snapshotId, cursor as string, chunk.data, chunk.next);
      if (chunk.next === null) to.machine.install();
    });
    costs.receiveMs.push(performance.now() - readAt);
    costs.bytes += chunk.data.length;
    costs.residentMax = Math.max(costs.residentMax, process.memoryUsage.rss());
    cursor = chunk.next;
  }
  return costs;
}

function row(label: string, times: readonly number[]): string {
  const figures = [median(times), percentile(times, 99), Math.max(...times)];
  return `| ${label} | ${figures.map((ms) => ms.toFixed(1)).join(' | ')} |`;
}

const { values: options } = parseArgs({
  options: {
    megabytes: { type: 'string', default: '1024' },
    value: { type: 'string', default: '1024' },
    leases: { type: 'string', default: '10000' },
  },
});
const valueBytes = Number(options.value);
const keys = Math.ceil((Number(options.megabytes) * mebibyte) / valueBytes);
const directory = mkdtempSync(join(tmpdir(), 'quorate-snapshot-'));
try {
  const from = createMember(join(directory, 'from'));
  const to = createMember(join(directory, 'to'));
  fill(from, keys, valueBytes, Math.min(keys, Number(options.leases)));
  const before = process.memoryUsage.rss();
  const { readMs, receiveMs, bytes: sent, residentMax } = transferSnapshot(from, to);
  console.log(
    `${keys} keys of ${valueBytes} bytes, ${options.leases} leases: ${Math.round(sent / mebibyte)} MiB in ${readMs.length} chunks, ${receiveMs.length} messages\n`,
  );
  console.log('| ms | median | p99 | longest |\n|---|---|---|---|');
  console.log(row('a chunk, read by the sender', readMs));
  console.log(row('a message, written by the receiver', receiveMs));
  console.log(
    `\nmemory of both together: ${Math.round(residentMax / mebibyte)} MiB at most, ${Math.round(before / mebibyte)} before`,
  );
} finally {
  rmSync(directory, { recursive: true });
}
