/**
 * The metrics of a node that the Worker cannot measure: CPU time, memory, open files, disk space and certificates. The Worker
 * requests them for each scrape (self-hosted/worker/parts/node-metrics.ts).
 */
import { execFile } from 'node:child_process';
import { readFileSync, statfsSync } from 'node:fs';
import { totalmem } from 'node:os';
import { promisify } from 'node:util';
import { Counter, Gauge, Registry } from '@prometheus-io/client';
import {
  type Certificates,
  certificatesIn,
  type Period,
  periodsOf,
  readPem,
} from '../../../cli/system/certificates.ts';
import { processStat } from '../../../cli/system/processes.ts';
import { filesMaxOf, openFilesOf } from './open-files.ts';

export interface MeasuredNode {
  readonly workerdPid: number;
  readonly dataDirectory: string;
  /** Paths, by the name of their flag without its dashes. */
  readonly certificateFiles: Readonly<Record<string, string | undefined>>;
  /** The certificates in use. They differ from the files while a renewal is waiting, or if it has failed. */
  readonly loaded: { readonly client: Loaded | null; readonly peer: Loaded | null };
}

type Loaded = Pick<Certificates, 'chain' | 'authorities'>;

interface ProcessUsage {
  readonly cpuSeconds: number;
  readonly residentBytes: number;
}

/** Returns Prometheus' text format. A value that cannot be measured is left out. */
export async function processMetrics(
  node: MeasuredNode,
  countOpenFiles: (pid: number) => number | null = openFilesOf,
): Promise<string> {
  const registry = new Registry();
  const registers = [registry];
  const gauge = (name: string, help: string, ...labelNames: string[]) =>
    new Gauge({ name: `quorate_${name}`, help, labelNames, registers });

  const cpu = new Counter({
    name: 'quorate_process_cpu_seconds_total',
    help: 'User and system CPU time.',
    labelNames: ['process'],
    registers,
  });
  const memory = gauge('process_resident_memory_bytes', 'Resident memory.', 'process');
  const usages = { serve: ownUsage(), workerd: await usageOf(node.workerdPid).catch(() => null) };
  for (const [name, usage] of Object.entries(usages)) {
    if (usage === null) continue;
    cpu.inc({ process: name }, usage.cpuSeconds);
    memory.set({ process: name }, usage.residentBytes);
  }
  const perProcess = { labelNames: ['process'], registers };
  const open = new Gauge({ name: 'process_open_fds', help: 'Open files.', ...perProcess });
  const max = new Gauge({ name: 'process_max_fds', help: 'Limit on open files.', ...perProcess });
  for (const [name, pid] of Object.entries({ serve: process.pid, workerd: node.workerdPid })) {
    const count = countOpenFiles(pid);
    if (count === null) continue;
    open.set({ process: name }, count);
    max.set({ process: name }, filesMaxOf(pid));
  }
  gauge('node_start_time_seconds', 'When the node started.').set(
    Math.floor(performance.timeOrigin / 1_000),
  );
  gauge('node_memory_limit_bytes', 'Memory limit of the container, or memory of the machine.').set(
    Math.min(process.constrainedMemory() || Number.POSITIVE_INFINITY, totalmem()),
  );

  const disk = diskOf(node.dataDirectory);
  if (disk !== null) {
    gauge('node_disk_free_bytes', 'Free space for the data directory.').set(disk.freeBytes);
    gauge('node_disk_size_bytes', "Size of the data directory's file system.").set(disk.sizeBytes);
  }

  const files = Object.entries(node.certificateFiles).filter(([, path]) => path !== undefined);
  if (files.length > 0) {
    const expiry = gauge(
      'certificate_expiry_timestamp_seconds',
      'Earliest expiry of the certificates in the file or in use, except spare CAs. 0 if it is unreadable.',
      'flag',
    );
    const help = 'Total validity period of the certificate whose expiry is reported.';
    const lifetime = gauge('certificate_lifetime_seconds', help, 'flag');
    for (const [flag, path = ''] of files) {
      const loaded = flag.startsWith('peer-') ? node.loaded.peer : node.loaded.client;
      const period = earliestPeriod(flag.endsWith('ca-file') ? 'authority' : 'chain', path, loaded);
      expiry.set({ flag }, (period?.expiresMs ?? 0) / 1_000);
      lifetime.set({ flag }, (period?.lifetimeMs ?? 0) / 1_000);
    }
  }
  return (await registry.metrics()).replaceAll('\n\n', '\n');
}

function ownUsage(): ProcessUsage {
  const { user, system } = process.cpuUsage();
  return { cpuSeconds: (user + system) / 1e6, residentBytes: process.memoryUsage.rss() };
}

/** The unit of CPU time in /proc, which is the same on all of Linux's common architectures. */
const ticksPerSecond = 100;

async function usageOf(pid: number): Promise<ProcessUsage | null> {
  if (process.platform !== 'linux') {
    const { stdout } = await promisify(execFile)('ps', ['-o', 'rss=,time=', '-p', String(pid)]);
    return parsePs(stdout);
  }
  const [user, system] = processStat(pid)?.slice(11, 13) ?? [];
  const kibibytes = /^VmRSS:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1];
  if (user === undefined || kibibytes === undefined) return null;
  const cpuSeconds = (Number(user) + Number(system)) / ticksPerSecond;
  return { cpuSeconds, residentBytes: Number(kibibytes) * 1_024 };
}

/** Parses the size in KiB and the time as `[[days-]hours:]minutes:seconds`. */
export function parsePs(output: string): ProcessUsage | null {
  const match = /^\s*(\d+)\s+(?:(?:(\d+)-)?(\d+):)?(\d+):([\d.]+)\s*$/.exec(output);
  if (match === null) return null;
  const [kibibytes = 0, days = 0, hours = 0, minutes = 0, seconds = 0] = match
    .slice(1)
    .map((part) => Number(part ?? 0));
  const cpuSeconds = ((days * 24 + hours) * 60 + minutes) * 60 + seconds;
  return { cpuSeconds, residentBytes: kibibytes * 1_024 };
}

function diskOf(directory: string): { freeBytes: number; sizeBytes: number } | null {
  try {
    const { bsize, blocks, bavail } = statfsSync(directory);
    // Some network file systems report no size.
    return blocks === 0 ? null : { freeBytes: bavail * bsize, sizeBytes: blocks * bsize };
  } catch {
    return null;
  }
}

/** Returns undefined if the file is unreadable. */
function earliestPeriod(
  part: 'chain' | 'authority',
  path: string,
  loaded: Loaded | null,
): Period | undefined {
  try {
    const found = certificatesIn('', path, readPem('', path)).map(String);
    const chain = part === 'authority' && loaded ? loaded.chain : found.join('');
    return [{ chain, authorities: found }, ...(loaded ? [loaded] : [])]
      .flatMap((tls) => periodsOf(tls)[part] ?? [])
      .sort((a, b) => a.expiresMs - b.expiresMs)[0];
  } catch {
    return undefined;
  }
}
