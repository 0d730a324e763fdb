/**
 * `quorate check`: probes the service repeatedly, and reports through its exit code whether a
 * rollout may continue. It probes only the Worker, so no tenant wakes up. With --tenant, it reads
 * from that tenant.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Command, InvalidArgumentError } from 'commander';
import { QuorateError } from '../../client/index.ts';
import { type Duration, msOf } from '../../client/util/time.ts';
import type { Admin } from '../../src/common/protocol/responses/admin.ts';
import type { Connection } from './connection.ts';
import { checkDeeply } from './deep/check.ts';
import { runDrill } from './drill/drill.ts';
import { duration, warn } from './flags.ts';
import { percentile } from './percentile.ts';
import { adminEndpoint, requestJson } from './requests.ts';
import { defineAction } from './run.ts';

interface Flags {
  readonly for?: Duration;
  readonly errors: number;
  readonly p99?: Duration;
  readonly every: Duration;
  /** The value is the service's URL, if one was given. */
  readonly deep?: string | true;
  readonly drill?: true;
}

export function defineCheck(program: Command): void {
  const command = defineAction(
    program
      .command('check')
      .description('probe the service, and fail if it is too slow or returns too many errors')
      .option('--for <time>', 'how long to run (default: 10s, or 1m with --deep)', duration)
      .option('--errors <rate>', 'highest acceptable error rate, like 1%', fraction, 0)
      .option('--p99 <time>', 'highest acceptable 99th percentile latency', duration)
      .option('--every <time>', 'interval between requests', duration, '200ms')
      .option(
        '--deep [url]',
        'transfer leadership repeatedly while reading and writing, and print a report; [url] is the server to test',
      )
      .option(
        '--drill',
        'run --deep on a scratch tenant, crash its leader, and cut off each region or node (requires QUORATE_API_TOKEN)',
      )
      .addHelpText(
        'after',
        '\nExits with 0 if the check passes, and with 1 if it fails.' +
          '\n\nBy default, only the router is probed, so no tenant wakes up. With --tenant,\neach probe reads a key from that tenant.' +
          '\n\n--deep wakes the tenant, or creates it if the token allows that, and writes\ntemporary keys. It also fails if a read was stale or an acknowledged write was lost.' +
          '\n\n--drill leaves your tenants alone. Its scratch tenant has the default placement,\nor that of the tenant in --tenant or in the URL.',
      ),
    'quorate check --for 5m --errors 1% --p99 200ms',
    check,
  );
  command.on('option:deep', (url: string | null) => {
    if (url !== null) command.setOptionValue('server', url);
  });
}

/** Parses a percentage or a fraction to a number from 0 to 1. */
function fraction(text: string): number {
  const value = Number(text.replace(/%$/, '') || Number.NaN) / (text.endsWith('%') ? 100 : 1);
  if (!(value >= 0 && value <= 1))
    throw new InvalidArgumentError('Expected a percentage from 0% to 100%, like 1%.');
  return value;
}

/** A probe that takes longer counts as failed. */
const probeTimeoutMs = 10_000;

async function check(connection: Connection, flags: Flags, command: Command): Promise<number> {
  const warned = connection.login.token && warnOfSettings(connection);
  // A drill starts at once, so that it reports even the earliest Ctrl-C.
  if (!flags.drill) await warned;
  if (flags.deep || flags.drill) {
    const [forMs, everyMs] = [msOf(flags.for ?? '1m'), Math.max(1, msOf(flags.every))];
    const limits = { errors: flags.errors, p99Ms: flags.p99 && msOf(flags.p99) };
    const version = command.parent?.version() ?? null;
    const run = flags.drill ? runDrill : checkDeeply;
    return run(connection, { forMs, everyMs, version, ...limits });
  }
  const untilMs = performance.now() + msOf(flags.for ?? '10s');
  const probes: Promise<ProbeResult>[] = [];
  while (performance.now() < untilMs) {
    probes.push(probe(connection));
    await sleep(Math.min(msOf(flags.every), Math.max(0, untilMs - performance.now())));
  }
  const results = await Promise.all(probes);
  const failures = results.flatMap(({ failure }) => (failure === null ? [] : [failure]));
  const times = results.map(({ ms }) => ms);
  const p99 = percentile(times, 0.99);
  const isSlow = flags.p99 !== undefined && p99 > msOf(flags.p99);
  const hasFailed = failures.length > flags.errors * results.length;
  const report = {
    ok: !isSlow && !hasFailed,
    answers: results.length,
    errors: failures.length,
    p50_ms: Math.round(percentile(times, 0.5)),
    p99_ms: Math.round(p99),
    ...(failures.length > 0 ? { last_error: failures.at(-1) } : {}),
  };
  if (connection.isJson) console.log(JSON.stringify(report));
  else
    for (const [name, value] of Object.entries(report)) console.log(`${name.padEnd(10)}  ${value}`);
  return report.ok ? 0 : 1;
}

/** Only an operator may see the invalid settings. The probes report a service that is down. */
async function warnOfSettings({ login }: Connection): Promise<void> {
  const endpoint = adminEndpoint({ login, timeoutMs: 3_000 });
  const me = await requestJson<Admin['operator']>(endpoint, 'GET', '/admin/me').catch(() => null);
  for (const warning of me?.warnings ?? []) warn(warning);
}

interface ProbeResult {
  readonly ms: number;
  readonly failure: string | null;
}

async function probe({
  calls,
  login,
  timeoutMs = probeTimeoutMs,
}: Connection): Promise<ProbeResult> {
  const sentMs = performance.now();
  // The key need not exist, because a 404 also proves that the tenant's leader responded.
  const path = login.tenant === undefined ? '/version' : '/v1/kv/quorate-check';
  const failure = await calls
    .open({ method: 'GET', path, kind: 'read' }, AbortSignal.timeout(timeoutMs))
    .then((response) => response.arrayBuffer())
    .then(() => null, reasonOf);
  return { ms: performance.now() - sentMs, failure };
}

function reasonOf(error: unknown): string | null {
  if (error instanceof QuorateError && error.code === 'key-not-found') return null;
  return error instanceof Error ? error.message : String(error);
}
