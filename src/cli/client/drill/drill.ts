/**
 * `quorate check --drill`: runs the deep check on a scratch tenant, and then tests it under faults. The report
 * has only the codes of errors, because their messages may contain addresses.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { type Scratch, scratchLifetimeMs } from '../../../api/drill.ts';
import { QuorateError } from '../../../client/index.ts';
import type { Connection } from '../connection.ts';
import { type DeepOptions, measure, selectedTenant } from '../deep/check.ts';
import { Load } from '../deep/load.ts';
import { judge, printReport, type Report } from '../deep/report.ts';
import { print, table } from '../output.ts';
import { adminEndpoint, requestJson } from '../requests.ts';
import { Faults, hasRestarted, type Outage } from './faults.ts';
import { driftMsMax, driftOf, measureRoundTrips, type RoundTrip, sampleClock } from './probes.ts';
import { ScratchTenant } from './scratch.ts';

/** A field is null if it was not measured. docs/start/deploy.md explains each code of a finding. */
interface Results {
  lost_writes: number | null;
  expiry_late_ms: number | null;
  clock_drift_ms: number | null;
  backup_restored: boolean | null;
  round_trips: RoundTrip[];
  outages: Outage[];
  findings: { code: string; detail: string }[];
}

export type DrillReport = Report & Results & Pick<Scratch, 'platform'>;

const forMsMax = scratchLifetimeMs / 3;
const expiryLateMsMax = 5_000;

/** Returns the exit code. Throws QuorateError if the scratch tenant cannot be created or written to. */
export async function runDrill(connection: Connection, options: DeepOptions): Promise<number> {
  if (options.forMs > forMsMax)
    throw new Error(`--for must be at most ${forMsMax / 60_000}m with --drill`);
  const body = { like: selectedTenant(connection) };
  const scratch = await requestJson<Scratch>(
    adminEndpoint(connection),
    'POST',
    '/admin/drills',
    body,
  );
  const tenant = new ScratchTenant(connection, scratch);
  console.error(
    `The drill runs on the scratch tenant ${scratch.name}, with ${body.like ? `the placement of ${body.like}` : 'the default placement'}.\n` +
      `If you interrupt it, the scratch tenant is purged after ${scratchLifetimeMs / 60_000} minutes.`,
  );
  try {
    const report = await new Drill(tenant, options).run();
    printDrill(connection.isJson, report);
    return report.ok ? 0 : 1;
  } finally {
    await tenant.purge();
  }
}

class Drill {
  private readonly tenant: ScratchTenant;
  private readonly options: DeepOptions;
  private readonly results: Results = {
    lost_writes: null,
    expiry_late_ms: null,
    clock_drift_ms: null,
    backup_restored: null,
    round_trips: [],
    outages: [],
    findings: [],
  };
  private readonly notes = [
    'Not tested: a real outage, in which calls may hang, and routers and the registry fail too.',
    'Not tested: watches, locks, alerts, a redeployment, and the loss of stored data.',
  ];
  private underFaults: Pick<Report, 'linearizable' | 'contradiction'> = { linearizable: null };

  constructor(tenant: ScratchTenant, options: DeepOptions) {
    this.tenant = tenant;
    this.options = options;
  }

  async run(): Promise<DrillReport> {
    const { tenant, results } = this;
    await tenant.healthyStatus();
    await this.step('placement', () => this.testPlacement());
    await this.step('expiry in an idle tenant', () => this.testExpiry());
    console.error('Testing latency and leadership transfers...');
    const calm = await measure(tenant.connection, this.options);
    if (calm.linearizable && !calm.ok)
      this.find('limits', 'Without any fault, the requests exceeded --errors or --p99.');
    await this.step('faults', () => this.testFaults());
    if (tenant.settings.has_backups) await this.step('a backup', () => this.testBackup());
    else this.notes.push('Not tested: restoring a backup (backups are not configured).');
    const isWorse = calm.linearizable === true || this.underFaults.linearizable === false;
    const report = { ...calm, ...(isWorse && this.underFaults) };
    if (report.linearizable === false)
      this.find('not-linearizable', 'A read was stale, or a write was lost or applied twice.');
    if (report.linearizable === null) this.find('incomplete', 'The history could not be checked.');
    const [ok, notes] = [results.findings.length === 0, [...calm.notes, ...this.notes]];
    return { ...report, platform: tenant.settings.platform, ...results, ok, notes };
  }

  private find(code: string, detail: string): void {
    this.results.findings.push({ code, detail });
  }

  private async step(name: string, test: () => Promise<void>): Promise<void> {
    console.error(`Testing ${name}...`);
    await test().catch((error) => {
      if (!(error instanceof QuorateError)) throw error;
      console.error(error.message);
      this.find('incomplete', `The test of ${name} stopped with the error ${error.code}.`);
    });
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
    results.round_trips = await measureRoundTrips(tenant, status);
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
      this.notes.push('Not tested: expiry after hibernation (the idle leader stayed in memory).');
  }

  private async testFaults(): Promise<void> {
    const { tenant } = this;
    const { everyMs, forMs } = this.options;
    const status = await tenant.healthyStatus();
    // An older member fails this call. It would mistake a cut-off for a real outage.
    for (const { place } of status.members) await tenant.act({ action: 'clock', member: place });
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
  const { round_trips, outages, findings, ...figures } = report;
  printReport(isJson, isJson ? report : figures);
  if (isJson) return;
  for (const list of [round_trips, outages]) {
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
