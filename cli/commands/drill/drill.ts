/**
 * `quorate check --drill`: runs the deep check on a scratch tenant, and then tests it under faults. The report
 * has only the codes of errors, or redacted messages, because messages may contain addresses.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { QuorateError } from '../../../client/index.ts';
import {
  type DrillAction,
  type Scratch,
  scratchLifetimeMs,
} from '../../../src/common/protocol/drill.ts';
import { isLoopback } from '../../system/urls.ts';
import { type Connection, selectedTenant } from '../connection.ts';
import { type DeepOptions, measure } from '../deep/check.ts';
import { Load } from '../deep/load.ts';
import { statusOrNull } from '../deep/members.ts';
import { emptyReport, judge, printReport, type Report } from '../deep/report.ts';
import { print, table } from '../output.ts';
import { adminEndpoint, requestJson } from '../requests.ts';
import { type Assumption, compareAssumptions, measureAssumptions } from './assumptions.ts';
import { Faults, hasRestarted, type Outage } from './faults.ts';
import { startWatch, testLocks, testRateLimit } from './features.ts';
import {
  driftMsMax,
  driftOf,
  measurePutRate,
  measureRoundTrips,
  type RoundTrip,
  redact,
  sampleClock,
} from './probes.ts';
import { ScratchTenant } from './scratch.ts';

/** A field is null if it was not measured. docs/reference/cli.md explains each code of a finding. */
const noResults = () => ({
  platform: null as Scratch['platform'] | 'local' | null,
  founding_ms: null as number | null,
  lost_writes: null as number | null,
  expiry_late_ms: null as number | null,
  clock_drift_ms: null as number | null,
  backup_restored: null as boolean | null,
  watch_reconnects: null as number | null,
  puts_per_second: null as number | null,
  features: [] as { feature: string; ok: boolean }[],
  probes: [] as { probe: string; calls: number; error: string | null }[],
  restarts: [] as { member: number; restarts: number }[],
  round_trips: [] as RoundTrip[],
  assumptions: [] as Assumption[],
  outages: [] as Outage[],
  findings: [] as { code: string; detail: string }[],
});

export type DrillReport = Report & ReturnType<typeof noResults>;

const forMsMax = scratchLifetimeMs / 3;
const expiryLateMsMax = 5_000;
const untested = Symbol();
const codeOf = (error: Error) => (error instanceof QuorateError ? error.code : error.name);

/** Always prints a report. Returns the exit code, or throws the error that stopped the drill. */
export async function runDrill(connection: Connection, options: DeepOptions): Promise<number> {
  if (options.forMs > forMsMax)
    throw new Error(`--for must be at most ${forMsMax / 60_000}m with --drill`);
  const drill = new Drill(connection, options);
  const signals = ['SIGINT', 'SIGTERM'];
  const interrupted = new Promise<string>((stop) => signals.map((name) => process.on(name, stop)));
  const running = drill.run();
  const signal = await Promise.race([running.catch((error) => drill.fail(error)), interrupted]);
  if (signal) drill.find('incomplete', `The test of ${drill.current} was interrupted.`);
  const report = drill.report();
  printDrill(connection.isJson, report);
  await new Promise((flushed) => process.stdout.write('', flushed));
  for (const name of signals) process.removeAllListeners(name);
  // A shell stops its script only if the command has died of the signal.
  if (signal) process.kill(process.pid, signal);
  await running.finally(() => drill.purge());
  return report.ok ? 0 : 1;
}

class Drill {
  /** The name of the test that is running. */
  current = 'creating a tenant';
  private tenant!: ScratchTenant;
  private readonly deployment: Connection;
  private readonly options: DeepOptions;
  private readonly ending = new AbortController();
  private readonly results = noResults();
  private readonly notes = [
    'Not tested: a real outage, in which calls may hang, and routers and the registry fail too.',
    'Not tested: openStore, alerts, a redeployment, and the loss of stored data.',
  ];
  private calm: Report | undefined;
  private underFaults: Pick<Report, 'linearizable' | 'contradiction'> = { linearizable: null };

  constructor(deployment: Connection, options: DeepOptions) {
    this.deployment = deployment;
    this.options = options;
  }

  async run(): Promise<void> {
    const { deployment, results, options } = this;
    const [admin, like] = [adminEndpoint(deployment), selectedTenant(deployment)];
    const sinceMs = performance.now();
    const scratch = await requestJson<Scratch>(admin, 'POST', '/admin/drills', { like });
    results.founding_ms = Math.round(performance.now() - sinceMs);
    // Under `wrangler dev`, the Worker cannot tell that it does not run on Cloudflare.
    const isLocal =
      scratch.platform === 'cloudflare' && isLoopback(new URL(deployment.calls.base).hostname);
    results.platform = isLocal ? 'local' : scratch.platform;
    if (scratch.platform !== 'cloudflare')
      this.notes.push('Not tested: Cloudflare (this server runs elsewhere).');
    else if (isLocal) this.notes.push('Not tested: Cloudflare (the URL is a loopback address).');
    this.tenant = new ScratchTenant(deployment, scratch);
    const { connection } = this.tenant;
    console.error(
      `The drill runs on the scratch tenant ${scratch.name}, with ${like ? `the placement of ${like}` : 'the default placement'}.\n` +
        `If you interrupt it, the scratch tenant is purged after ${scratchLifetimeMs / 60_000} minutes.`,
    );
    await this.tenant.healthyStatus();
    results.watch_reconnects = 0;
    const testWatch = startWatch(connection, this.ending.signal, () => {
      results.watch_reconnects = Number(results.watch_reconnects) + 1;
    });
    await this.step('placement', () => this.testPlacement());
    await this.step('expiry in an idle tenant', () => this.testExpiry());
    await this.feature('an idle watch', testWatch);
    await this.feature('locks', () => testLocks(connection.db));
    await this.feature('rate limits', () => testRateLimit(connection.db));
    await this.feature('the KV binding', () => this.probe({ action: 'binding' }));
    this.begin('latency and leadership transfers');
    this.calm = await measure(connection, options);
    if (this.calm.linearizable && !this.calm.ok)
      this.find('limits', 'Without any fault, the requests exceeded --errors or --p99.');
    await this.testAssumptions();
    await this.step('faults', () => this.testFaults());
    await this.feature('a watch under faults', testWatch);
    if (scratch.has_backups) await this.step('a backup', () => this.testBackup());
    else this.notes.push('Not tested: restoring a backup (backups are not configured).');
    await this.step("the platform's limits", () => this.testLimits());
  }

  /** Returns the results so far. */
  report(): DrillReport {
    const { results, calm = emptyReport(this.options) } = this;
    const isWorse = calm.linearizable === true || this.underFaults.linearizable === false;
    const report = { ...calm, ...(isWorse && this.underFaults) };
    if (report.linearizable === false)
      this.find('not-linearizable', 'A read was stale, or a write was lost or applied twice.');
    if (report.linearizable === null) this.find('incomplete', 'The history could not be checked.');
    const [ok, notes] = [results.findings.length === 0, [...calm.notes, ...this.notes]];
    return { ...report, ...results, ok, notes };
  }

  async purge(): Promise<void> {
    this.ending.abort();
    await this.tenant?.purge();
  }

  find(code: string, detail: string): void {
    this.results.findings.push({ code, detail });
  }

  fail(error: Error, name = this.current): void {
    this.find('incomplete', `The test of ${name} stopped with the error ${codeOf(error)}.`);
  }

  private begin(name: string): void {
    this.current = name;
    console.error(`Testing ${name}...`);
  }

  private async step(name: string, test: () => Promise<void>): Promise<void> {
    this.begin(name);
    await test().catch((error) => {
      if (!(error instanceof QuorateError)) throw error;
      console.error(error.message);
      this.fail(error, name);
    });
  }

  private feature(feature: string, test: () => Promise<string | null | typeof untested>) {
    return this.step(feature, async () => {
      const problem = await test();
      if (problem === untested) return;
      this.results.features.push({ feature, ok: !problem });
      if (problem) this.find('feature', problem);
    });
  }

  /** Returns a call's error, unless it is a limit of the platform. */
  private async probe(request: DrillAction) {
    const probe = request.action;
    const { calls, error } = await this.tenant.act(request).catch((failure) => {
      // The other probes exhaust a limit on purpose, which may end their request.
      if (probe === 'binding') throw failure;
      return { calls: undefined, error: codeOf(failure) };
    });
    if (calls === undefined) {
      this.notes.push(`Not tested: the probe "${probe}" (${error ?? 'KV is not in ctx.exports'}).`);
      return untested;
    }
    const text = error ? redact(error, this.deployment.login.token) : null;
    this.results.probes.push({ probe, calls, error: text });
    const isLimit = calls >= 5 && /too many|limit/i.test(`${text}`);
    return text && !isLimit ? `Call ${calls + 1} of the probe "${probe}" failed: ${text}` : null;
  }

  private async testLimits(): Promise<void> {
    const { tenant, results } = this;
    const { leader: member = 1, members = [] } = (await statusOrNull(tenant.connection)) ?? {};
    results.restarts = members.map(({ place, boot }) => ({ member: place, restarts: boot - 1 }));
    // A self-hosted server has no such limits, and the load would slow its other tenants.
    if (tenant.settings.platform !== 'cloudflare') return;
    const for_ms = Math.min(30_000, Math.ceil(this.options.forMs / 2));
    await this.probe({ action: 'parallel', member });
    await this.probe({ action: 'subrequests', member, for_ms });
    results.puts_per_second = await measurePutRate(tenant, for_ms);
  }

  /** A figure that cannot be measured is no finding. */
  private async testAssumptions(): Promise<void> {
    const { tenant, results } = this;
    this.begin("the manual's assumptions");
    const status = await statusOrNull(tenant.connection);
    const measured = status && (await measureAssumptions(tenant, status, this.options.forMs));
    const isCloudflare = results.platform === 'cloudflare';
    if (measured)
      results.assumptions = compareAssumptions(measured, results.round_trips, isCloudflare);
  }

  private async testPlacement(): Promise<void> {
    const { tenant, results } = this;
    const { size, platform } = tenant.settings;
    const status = await tenant.healthyStatus();
    for (const { name, voters, isCritical } of tenant.locationsOf(status))
      if (isCritical)
        this.find(
          'majority',
          `There is no quorum without ${name}, which has ${voters.length} of ${size} voters.`,
        );
    results.round_trips = await measureRoundTrips(tenant, status, results.platform === 'local');
    for (const { between, ms, too_close } of results.round_trips)
      if (too_close)
        this.find(
          'too-close',
          `A round trip between ${between} takes ${ms} ms, too little for these regions.`,
        );
    if (platform === 'cluster')
      this.notes.push(
        'Not tested: nodes that are not listed, and whether nodes share a machine or a site.',
      );
  }

  /** A read would delete the overdue key itself, so only the time of the deletion shows that an alarm did. */
  private async testExpiry(): Promise<void> {
    const { tenant } = this;
    const { db } = tenant.connection;
    const key = 'expiring';
    // Cloudflare evicts an object after ten idle seconds.
    const ttlMs = Math.min(20_000, Math.max(1_000, Math.ceil(this.options.forMs / 3)));
    const before = await tenant.healthyStatus();
    const { revision, expiresAt } = await db.put(key, '', { ttl: `${ttlMs}ms` });
    await sleep(ttlMs + expiryLateMsMax + 500);
    for await (const change of db.changes({ key }))
      if (change.revision > revision && change.time && expiresAt)
        this.results.expiry_late_ms = change.time.getTime() - expiresAt.getTime();
    const lateMs = this.results.expiry_late_ms;
    if (lateMs === null || lateMs > expiryLateMsMax)
      this.find('expiry', `A key was not deleted within ${expiryLateMsMax} ms of its deadline.`);
    else if (lateMs < -driftMsMax) this.find('expiry', `A key was deleted ${-lateMs} ms early.`);
    if (!hasRestarted(before.leader, before, await tenant.healthyStatus()))
      this.notes.push(
        'Not tested: expiry and watches after hibernation (the leader stayed awake).',
      );
  }

  private async testFaults(): Promise<void> {
    const { tenant } = this;
    const { everyMs, forMs } = this.options;
    const status = await tenant.healthyStatus();
    const load = new Load(tenant.connection.db, { prefix: 'faults/', everyMs, untilMs: Infinity });
    const faults = new Faults(tenant, Math.min(everyMs, 200), Math.min(10_000, forMs / 12));
    const sampling = new AbortController();
    const clocks = Promise.all(
      status.members.map(({ place }) => sampleClock(tenant, place, sampling.signal).then(driftOf)),
    );
    try {
      await this.step('a crash of the leader', async () => this.record(await faults.crashLeader()));
      for (const location of tenant.locationsOf(status))
        await this.step(`the loss of ${location.name}`, async () =>
          this.record(await faults.cutOff(location)),
        );
      await tenant.healthyStatus();
    } finally {
      sampling.abort();
      const [operations, drifts] = await Promise.all([load.finish(), clocks, faults.stop()]);
      this.underFaults = judge({ operations, isLeaseKept: true });
      this.judgeClocks(drifts);
    }
    const stored = await contentOf(tenant);
    const lost = faults.writes.filter(({ key }) => stored.get(key)?.value !== key);
    this.results.lost_writes = lost.length;
    if (lost.length === 0) return;
    this.underFaults = { ...this.underFaults, linearizable: false };
    this.find(
      'lost-write',
      `The tenant lost ${lost.length} of ${faults.writes.length} acknowledged writes, starting with ${lost[0]?.key}.`,
    );
  }

  private record(outage: Outage): void {
    const { fault, survived } = outage;
    this.results.outages.push(outage);
    if (survived === null) this.find('incomplete', `The ${fault} could not be confirmed.`);
    else if (!survived) this.find('unavailable', `No write succeeded during the ${fault}.`);
  }

  /** Only local reads depend on the clocks' rates, so other tenants get a note instead of a finding. */
  private judgeClocks(drifts: readonly (number | null)[]): void {
    const driftMs = Math.max(...drifts.map((ms) => ms ?? 0));
    const isHarmful = driftMs > driftMsMax;
    if (!isHarmful && drifts.includes(null)) {
      this.notes.push("Not tested: the members' clocks (their responses were too slow).");
      return;
    }
    this.results.clock_drift_ms = driftMs;
    const detail = isHarmful
      ? `A member's clock drifted by ${driftMs} ms, so local reads may be unsafe.`
      : "The members' clocks behaved as local reads assume.";
    if (isHarmful && this.tenant.settings.local_reads) this.find('clock', detail);
    else this.notes.push(detail);
  }

  private async testBackup(): Promise<void> {
    const { tenant, results } = this;
    const original = await contentOf(tenant);
    results.backup_restored = false;
    const copy = await tenant.restoreCopy();
    const restored = await contentOf(copy).finally(() => copy.purge());
    results.backup_restored = isDeepStrictEqual(restored, original);
    if (!results.backup_restored)
      this.find('backup', 'The restored keys differ from the originals.');
  }
}

async function contentOf({ connection }: ScratchTenant) {
  const content = new Map<string, { value: string; revision: number }>();
  for await (const item of connection.db.list({ prefix: '' }))
    content.set(item.key, { value: item.text(), revision: item.revision });
  return content;
}

function printDrill(isJson: boolean, report: DrillReport): void {
  const { features, probes, restarts, round_trips, assumptions, outages, findings, ...figures } =
    report;
  printReport(isJson, isJson ? report : figures);
  if (isJson) return;
  for (const list of [round_trips, outages, restarts, features, probes, assumptions]) {
    const rows = list.map((row) => ({ ...row }));
    if (rows[0]) print(false, null, [[], ...table(rows, Object.keys(rows[0]))]);
  }
  console.log(
    report.ok
      ? '\nThe drill passed.'
      : '\nThe drill failed. For the next steps, see "The first hour" in docs/start/deploy.md.',
  );
  for (const { code, detail } of findings) console.log(`${code}: ${detail}`);
}
