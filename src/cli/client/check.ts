/**
 * `quorate check`: asks the service again and again, and says with its exit code whether a rollout may
 * go on. It asks the Worker alone, so no tenant wakes. With --tenant it also reads from that one.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Command, InvalidArgumentError } from 'commander';
import { QuorateError } from '../../client/index.ts';
import { type Duration, msOf } from '../../client/time.ts';
import type { Connection } from './connection.ts';
import { checkDeeply } from './deep/check.ts';
import { duration } from './flags.ts';
import { percentile } from './percentile.ts';
import { runs } from './run.ts';

interface Flags {
  readonly for?: Duration;
  readonly errors: number;
  readonly p99?: Duration;
  readonly every: Duration;
  /** The service's address, if it is named. */
  readonly deep?: string | true;
}

export function defineCheck(program: Command): void {
  const command = runs(
    program
      .command('check')
      .description('probe the service, and fail if it is too slow or returns too many errors')
      .option('--for <time>', 'how long to run (default: 10s, or 1m with --deep)', duration)
      .option('--errors <rate>', 'highest acceptable error rate, like 1%', share, 0)
      .option('--p99 <time>', 'highest acceptable 99th percentile latency', duration)
      .option('--every <time>', 'interval between requests', duration, '200ms')
      .option(
        '--deep [url]',
        'transfer leadership repeatedly while reading and writing, and print a report; [url] is the server to test',
      )
      .addHelpText(
        'after',
        '\nExits with 0 if the check passes, and with 1 if it fails.' +
          '\n\nBy default, only the router is probed, so no tenant wakes up. With --tenant,\neach probe reads a key from that tenant.' +
          '\n\n--deep wakes the tenant and writes temporary keys. It also fails if a read\nwas stale or an acknowledged write was lost.',
      ),
    'quorate check --for 5m --errors 1% --p99 200ms',
    check,
  );
  command.on('option:deep', (url: string | null) => {
    if (url !== null) command.setOptionValue('server', url);
  });
}

/** From 0 to 1. */
function share(text: string): number {
  const value = Number(text.replace(/%$/, '') || Number.NaN) / (text.endsWith('%') ? 100 : 1);
  if (!(value >= 0 && value <= 1))
    throw new InvalidArgumentError('Expected a percentage from 0% to 100%, like 1%.');
  return value;
}

/** An answer that takes longer has failed. */
const answerMs = 10_000;

async function check(connection: Connection, flags: Flags, own: Command): Promise<number> {
  if (flags.deep) {
    const [forMs, everyMs] = [msOf(flags.for ?? '1m'), Math.max(1, msOf(flags.every))];
    const limits = { errors: flags.errors, p99Ms: flags.p99 && msOf(flags.p99) };
    const version = own.parent?.version() ?? null;
    return checkDeeply(connection, { forMs, everyMs, version, ...limits });
  }
  const untilMs = performance.now() + msOf(flags.for ?? '10s');
  const asked: Promise<Answer>[] = [];
  while (performance.now() < untilMs) {
    asked.push(ask(connection));
    await sleep(Math.min(msOf(flags.every), Math.max(0, untilMs - performance.now())));
  }
  const answers = await Promise.all(asked);
  const failures = answers.flatMap(({ failure }) => (failure === null ? [] : [failure]));
  const times = answers.map(({ ms }) => ms);
  const p99 = percentile(times, 0.99);
  const isSlow = flags.p99 !== undefined && p99 > msOf(flags.p99);
  const hasFailed = failures.length > flags.errors * answers.length;
  const report = {
    ok: !isSlow && !hasFailed,
    answers: answers.length,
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

interface Answer {
  readonly ms: number;
  readonly failure: string | null;
}

async function ask({ calls, login, timeoutMs = answerMs }: Connection): Promise<Answer> {
  const sentMs = performance.now();
  // Whether there is such a key does not matter: the tenant's leader has answered.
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
