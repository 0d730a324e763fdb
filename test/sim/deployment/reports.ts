/**
 * The reports that backups rely on. Every seed checks the leaders' claims against the registry. With `--reports`, the
 * registry also loses reports that it has accepted.
 */
import { create } from '@bufbuild/protobuf';
import { nodeList } from '../../../self-hosted/common/node-list.ts';
import {
  beginRebuild,
  finishRebuild,
} from '../../../self-hosted/worker/endpoints/rebuild/cluster.ts';
import { isUpToDate } from '../../../src/backup/rule.ts';
import { RangeRequestSchema } from '../../../src/common/gen/rpc_pb.js';
import { skippedRevisions } from '../../../src/common/protocol/limits.ts';
import { systemTenant } from '../../../src/common/protocol/member.ts';
import { dayMs } from '../../../src/common/util/parse-time.ts';
import { backupStatusKey } from '../../../src/control/backups/status.ts';
import { prefixEnd } from '../../../src/control/registry.ts';
import { usageKey } from '../../../src/control/rows/record.ts';
import { drain } from '../../../src/kv/reads/range.ts';
import type { StateMachine } from '../../../src/kv/state-machine.ts';
import type { Cluster } from '../cluster.ts';
import { hour, minute } from '../disaster.ts';
import { loseRegistryEntries } from './bad-days.ts';
import { during } from './faults.ts';
import { growTo } from './loss-steps.ts';
import { leaderOf, membersOf } from './members.ts';
import { discardNode } from './nodes.ts';
import { pathOf } from './operations.ts';
import { savedRevision } from './recovery.ts';
import { type Run, type Setup, Violation } from './run.ts';
import { runningMemberOf } from './sites.ts';

const membersIn = ({ running }: Cluster) => running.flatMap((each) => runningMemberOf(each) ?? []);

/** Returns the parsed rows by their tenant's ID. */
function rowsOf(machine: StateMachine, prefix: string) {
  const [key, rangeEnd] = [Buffer.from(prefix), Buffer.from(prefixEnd(prefix))];
  const found = drain(machine.range(create(RangeRequestSchema, { key, rangeEnd })));
  if (!found.ok) throw new Error(`cannot read ${prefix} in the registry`);
  const rows = found.response.kvs.map(({ value }) => JSON.parse(Buffer.from(value).toString()));
  return new Map(rows.map((row) => [row.id as string, row]));
}

/**
 * While a leader tells its followers that they need no reminder, its last backup must be complete, or count as outdated.
 * The check ends when the registry loses entries, because only a round can make up for those.
 */
export function checkReportedCommits(run: Run): void {
  const { fleet } = run;
  const { beforeEvent } = fleet;
  let [revision, reports, backups] = [1, new Map(), new Map()];
  fleet.beforeEvent = () => {
    beforeEvent();
    for (const { machine } of membersIn(fleet.group(systemTenant))) {
      if (machine.revision <= revision) continue;
      if (machine.revision - revision >= skippedRevisions / 2) run.events.add('entries lost');
      revision = machine.revision;
      [reports, backups] = [rowsOf(machine, usageKey('')), rowsOf(machine, backupStatusKey(''))];
    }
    if (run.events.has('entries lost')) return;
    for (const [id, { last }] of backups) {
      const group = fleet.groups.get(id);
      for (const { usageReports, machine } of group ? membersIn(group) : []) {
        if (!usageReports.isReported) continue;
        run.events.add('commit without a reminder');
        if (isUpToDate(reports.get(id), last) && machine.revision > last.revision)
          throw new Violation(
            `a change counts as reported, but no backup is due: ${id} has revision ${machine.revision}, and its backup ${last.revision}`,
          );
      }
    }
  };
}

/** Each of these loses what `work` writes to the registry. */
const registryLosses = {
  'recovery of the registry': (run, work) => loseRegistryEntries(run, 0, work),
  'rollback of the registry': rollBack,
  'rebuild of the cluster': rebuild,
  'restore of the registry': (run, work) => restore(run, work, false),
  'restore that replaces the tenants': (run, work) => restore(run, work, true),
} satisfies Record<string, (run: Run, work: () => Promise<void>) => Promise<void>>;

/** Consecutive seeds take each loss in turn. */
function lossOf(seed: number) {
  const titles = Object.keys(registryLosses) as (keyof typeof registryLosses)[];
  return titles[(seed - 1) % titles.length] as (typeof titles)[number];
}

/** The ledger follows no tenant, because it takes every change of the registry as final. */
export function reportsSetup(seed: number): Setup {
  const title = lossOf(seed);
  const hasNodes = title === 'rebuild of the cluster' || (!/restore/.test(title) && seed % 4 === 0);
  return {
    nodes: hasNodes ? 3 : 0,
    names: [],
    vars: {
      MEMBERS: title === 'rollback of the registry' && seed % 3 === 0 && !hasNodes ? '1' : '3',
      OPEN_TENANTS: String(seed % 2 === 1),
    },
  };
}

/** A tenant's first write after a backup is reported and lost. The round must still save the later ones. */
export async function loseReports(run: Run, seed: number): Promise<ReadonlySet<string>> {
  const { fleet, random } = run;
  const title = lossOf(seed);
  const sizes = { three: 3, one: 1 };
  const isOpen = fleet.vars.OPEN_TENANTS === 'true';
  const written = new Map<string, number>();
  const write = async () => {
    for (const name of Object.keys(sizes)) written.set(name, await writeById(run, name));
    if (isOpen)
      written.set('implicit', (await run.insist('PUT', '/t/implicit/v1/kv/k', 1)).revision);
    await fleet.sleep(minute);
  };
  const pause = async (ms: number) => {
    await fleet.sleep(ms);
    // An instance that stays awake does not repeat its last report.
    if (run.isLong && run.chance(0.5)) for (const group of fleet.groups.values()) group.evictIdle();
  };
  const untilMidnight = () => pause(dayMs - (fleet.world.now % dayMs));
  const checkRound = async (isManual: boolean) => {
    await (isManual ? run.insist('POST', '/admin/backups') : untilMidnight());
    await fleet.sleep(2 * minute);
    for (const [name, revision] of written) {
      const { id = name } = (await run.send('GET', pathOf(name))).json;
      if (savedRevision(run, name, id) < revision)
        throw new Violation(`a round has skipped revision ${revision} of ${name}`);
    }
  };

  if (run.hasNodes) await run.insist('GET', '/v1/kv/a').then(() => fleet.sleep(minute));
  for (const [name, size] of Object.entries(sizes)) await run.insist('PUT', pathOf(name), { size });
  await write();
  await pause(dayMs + 8 * hour).then(write);
  // The last of these rounds finds every backup current.
  for (let days = 0; days < 2; days += 1) await untilMidnight();
  await pause(random.integer(6, 12) * hour);
  run.log(`== ${title}`);
  run.events.add(title).add('entries lost');
  await registryLosses[title](run, write);
  for (let days = 0; days < 2; days += 1) {
    for (let count = 0; count < 2; count += 1) await pause(3 * hour).then(write);
    await checkRound(run.isLong && run.chance(0.5));
  }
  return run.events;
}

/** An ID opens a tenant even if the registry has lost its record. Returns the write's revision. */
async function writeById(run: Run, id: string): Promise<number> {
  for (let attempts = 1; ; attempts += 1) {
    const init = { method: 'PUT', body: '1' };
    const { exchange } = await run.exchange(
      'https://quorate/v1/kv/k',
      init,
      undefined,
      undefined,
      id,
    );
    if (exchange.outcome === 'ok') return exchange.revision;
    if (attempts === 4) throw new Violation(`a request keeps failing: ${exchange.text}`);
    await run.fleet.sleep(10_000);
  }
}

/** Returns a function that puts the slot's tables and alarm back as they are now. */
function copySlot(run: Run, group: Cluster, slot: number): () => void {
  const prepare = (query: string) => {
    const statement = group.sql(slot).database.prepare(query);
    statement.setReadBigInts(true);
    return statement;
  };
  const schema = prepare("SELECT type, name, sql FROM sqlite_master WHERE sql != ''").all();
  const copies = schema.map(({ type, name, sql }) => {
    const rows = type === 'table' ? prepare(`SELECT * FROM ${name}`).all() : [];
    return { name, definition: String(sql), rows: rows.map(Object.values) };
  });
  const alarmInMs = group.alarmIn(slot);
  const alarmAt = alarmInMs === null ? null : run.fleet.world.now + alarmInMs;
  return () => {
    group.setAlarm(slot, null);
    group.wipe(slot);
    for (const { name, definition, rows } of copies) {
      prepare(definition).run();
      for (const row of rows)
        prepare(`INSERT INTO ${name} VALUES (${row.map(() => '?')})`).run(...row);
    }
    group.setAlarm(slot, alarmAt);
  };
}

/** All members return to the same time, so none of them can notice. */
async function rollBack(run: Run, work: () => Promise<void>): Promise<void> {
  const registry = run.fleet.group(systemTenant);
  const copies = membersOf(registry).map(({ place }) => copySlot(run, registry, place));
  await work();
  for (const putBack of copies) putBack();
}

/** The survivor has the tenants' writes, but not their reports. `one` keeps its quorum, and so has nothing new to report. */
async function rebuild(run: Run, work: () => Promise<void>): Promise<void> {
  const { fleet } = run;
  const survivor = fleet.siteOf('one', leaderOf(fleet.group('one')) ?? 1);
  await during(
    run,
    (id, _, to) => id === systemTenant && to.site === survivor,
    async () => {
      await work();
      for (const node of fleet.sites) if (node !== survivor) discardNode(run, node);
    },
  );
  const refusal = await fleet.inRouter(survivor, beginRebuild);
  if (refusal) throw new Violation(`the cluster cannot be rebuilt: ${refusal}`);
  await Promise.race([fleet.inRouter(survivor, finishRebuild), fleet.sleep(hour)]);
  if (nodeList(fleet.vars)?.rebuiltBy) throw new Violation('a rebuild does not finish');
  // A change of members would cause new reports.
  if (run.isLong && run.chance(0.5)) await growTo(run, 3);
}

/** Only the registry is lost, so the restore finds tenants that have data. */
async function restore(run: Run, work: () => Promise<void>, replace: boolean): Promise<void> {
  const { fleet } = run;
  const registry = fleet.group(systemTenant);
  await work();
  for (const slot of registry.slots) {
    registry.setAlarm(slot, null);
    registry.wipe(slot);
  }
  for (const site of fleet.routers) fleet.crashRouter(site);
  await run.insist('POST', '/admin/restore', { replace });
  await fleet.sleep(30 * minute);
  const { json, text } = await run.insist('GET', '/admin/restore');
  if (json.state !== 'done') throw new Violation(`a restore does not finish: ${text}`);
}
