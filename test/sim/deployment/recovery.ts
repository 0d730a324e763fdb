import { folderOf } from '../../../src/backup/saved.ts';
import { isDefaultId, systemTenant } from '../../../src/common/protocol/member.ts';
import { finalBackupWaitMs } from '../../../src/control/tenants/reconciler.ts';
import { isKnownAsDamaged } from '../damage.ts';
import { hour } from '../disaster.ts';
import { access, hurry, keys } from './clients.ts';
import { during, groupOf, members } from './faults.ts';
import { checkFirstRequests } from './first-request.ts';
import type { Exchange } from './ledger.ts';
import { hasSoundMajority, leaderOf, membersOf, needsOperator } from './members.ts';
import { patch } from './operations.ts';
import {
  checkBuiltInGroups,
  checkOnRunningNodes,
  copiesOf,
  requestedSizes,
  voterNodes,
} from './placement.ts';
import { type Run, Violation } from './run.ts';
import { checkProgressWhileSlow } from './slowness.ts';
import { checkUsage } from './usage.ts';

/** Longer than the longest backoff of a job. */
const settleMs = 2 * hour;
/** A router with an old cache may fail a request while it finds the tenant and its leader. */
const attemptsMax = 3;

export async function checkRecovery(run: Run): Promise<void> {
  const { fleet, ledger, names } = run;
  run.log('== the faults have ended');
  await fleet.sleep(settleMs);
  const settledAtMs = fleet.world.now;
  for (const name of names) await checkServes(run, name);
  for (const name of names) await checkFirstRequests(run, name);
  if (run.chance(0.4)) await checkSearch(run, run.random.pick(names));
  const slowed = run.random.pick(names);
  const { holder: slowedId } = ledger.current(slowed);
  if (slowedId !== null && !needsOperator(run, slowedId)) await checkProgressWhileSlow(run, slowed);
  // Deleted tenants are purged after a day.
  await fleet.sleep(24 * hour + settleMs);
  const holders = names
    .map((name) => ledger.current(name))
    .map(({ record, holder }) => record?.tenant.id ?? holder);
  const former = names.flatMap((name) => ledger.idsOf(name)).filter((id) => !holders.includes(id));
  if (former.some((id) => needsOperator(run, id))) await fleet.sleep(finalBackupWaitMs);
  await checkJobs(run, settledAtMs);
  checkBackups(run);
  await checkUsage(run);
  for (const name of names) checkMembers(run, name);
  if (run.hasNodes) await checkBuiltInGroups(run);
  if (run.events.has('cluster scaled')) checkPlacement(run);
  for (const id of fleet.groups.keys()) {
    const isInUse =
      id === systemTenant ||
      holders.includes(id) ||
      (isDefaultId(id) && !names.includes('default'));
    const neverHadName = !former.includes(id);
    const slots = isInUse ? [] : copiesOf(run, id, neverHadName);
    if (slots.length > 0)
      throw new Violation(`a tenant without a name was not purged: ${id}/${slots}`);
  }
}

/** Call this after a round of backups that began without faults, and after the last write. */
export function checkBackups(run: Run): void {
  const { ledger } = run;
  for (const name of run.names) {
    const { holder: id } = ledger.current(name);
    if (id === null || needsOperator(run, id)) continue;
    const saved = savedRevision(run, name, id);
    const unsaved = ledger
      .servedBy(id)
      .find(({ written, revision }) => written !== undefined && revision > saved);
    if (unsaved) throw new Violation(`no backup has an acknowledged write: ${unsaved.text}`);
  }
}

export function savedRevision({ fleet }: Run, name: string, id: string): number {
  const revisions = fleet.bucket
    .names(`${folderOf({ name, id })}/`)
    .map((file) => Number(/\.r(\d+)\.(.*\.)?snapshot$/.exec(file)?.[1] ?? 0));
  return Math.max(0, ...revisions);
}

async function persist(send: () => Promise<Exchange>): Promise<Exchange> {
  for (let attempts = 1; ; attempts += 1) {
    const exchange = await send();
    if (exchange.status < 503 || attempts === attemptsMax) return exchange;
  }
}

export async function checkServes(run: Run, name: string): Promise<void> {
  const { holder, record } = run.ledger.current(name);
  const expectServed = async (send: () => Promise<Exchange>) => {
    const { outcome, json, text } = await persist(send);
    if (
      holder === null &&
      outcome === 'ok' &&
      !needsOperator(run, run.ledger.idsOf(name).at(-1) ?? name)
    )
      throw new Violation(`a deleted tenant still serves: ${text}`);
    if (holder !== null && outcome !== 'ok' && !needsOperator(run, holder))
      throw new Violation(`a tenant does not serve again (${json.code}): ${text}`);
  };
  if (record?.tenant.state === 'suspended')
    await expectServed(() => patch(run, name, { state: 'active' }));
  const token = run.ledger.tokens.find(({ issue }) => issue.route.last === holder);
  for (const site of run.fleet.routers) {
    // A request with API_TOKEN would refresh the router's cache first.
    if (token) await expectServed(() => access(run, name, 'GET', { site, token }));
    for (const key of keys) await expectServed(() => access(run, name, 'GET', { site, key }));
    await expectServed(() => access(run, name, 'PUT', { site }));
  }
}

/** Requests with short deadlines must not keep the other requests of their router from finding a new leader. */
async function checkSearch(run: Run, name: string): Promise<void> {
  const group = groupOf(run, name);
  const leader = leaderOf(group);
  if (run.ledger.current(name).holder === null || !leader || needsOperator(run, group.tenant))
    return;
  if (!hasSoundMajority(run, group, (slot) => slot === leader)) return;
  const site = run.anyRouter();
  await during(run, members(run, group, [leader], 'everyone'), async () => {
    const patient = persist(() => access(run, name, 'PUT', { site }));
    do await hurry(run, name, site, 3);
    while (!(await Promise.race([patient, run.fleet.sleep(100)])));
    const { outcome, text } = await patient;
    if (outcome !== 'ok' && !needsOperator(run, group.tenant))
      throw new Violation(`the search for a leader starves: ${text}`);
  });
}

/** Only the schedule of backups remains. A job may keep failing only if a tenant needs an operator. */
async function checkJobs(run: Run, settledAtMs: number): Promise<void> {
  const { json, status, text } = await persist(() => run.send('GET', '/admin/jobs'));
  if (status !== 200) throw new Violation(`the registry does not serve again: ${text}`);
  const inUse = run.names
    .map((name) => run.ledger.current(name))
    .flatMap(({ record, holder }) => record?.tenant.id ?? holder ?? []);
  for (const job of json.items) {
    if (job.state === 'pending' && (job.kind === 'backups' || job.kind === 'expiry')) continue;
    // An operation that was canceled during the faults has reported why.
    if (job.state === 'failed' && Date.parse(job.failing_since) < settledAtMs) continue;
    // A clone waits until an operator has recovered its source.
    const sources = run.names
      .map((name) => run.ledger.current(name).record)
      .flatMap((record) => (record?.tenant.id === job.subject && record?.copy?.from) || []);
    const ids = job.subject ? [job.subject, ...sources] : inUse;
    if (job.error && ids.some((id) => needsOperator(run, id))) continue;
    if (job.kind === 'rebalance' && namesDamagedMember(run, job.error)) continue;
    throw new Violation(`a job does not finish: ${JSON.stringify(job)}`);
  }
}

/** With REPLACE_AFTER=off, only an operator rebuilds a damaged member, so a rebalance keeps reporting it. */
function namesDamagedMember({ fleet }: Run, error = ''): boolean {
  const [, slot, id] = /member (\d+) of (\S+) is unreachable/.exec(error) ?? [];
  return (
    fleet.vars.REPLACE_AFTER === 'off' &&
    id !== undefined &&
    isKnownAsDamaged(fleet.group(id), Number(slot))
  );
}

/** Every voter is on a node of its own. */
function checkPlacement(run: Run): void {
  for (const id of run.fleet.groups.keys())
    if (!needsOperator(run, id)) checkOnRunningNodes(run, id, voterNodes(run, id).length);
}

function checkMembers(run: Run, name: string): void {
  const { holder, record } = run.ledger.current(name);
  if (holder === null || record === null || needsOperator(run, holder)) return;
  const { voters = [], learners = [], localReads } = membersOf(run.fleet.group(holder))[0] ?? {};
  const { size, replicas = [], local_reads = false } = record.tenant;
  const { sites, hasLostNodes } = run.fleet;
  const isOnEveryNode = run.hasNodes && isDefaultId(holder);
  if (!isOnEveryNode && !requestedSizes(run, name, holder).includes(size))
    throw new Violation(`${holder} has the size ${size}, which is not the requested one`);
  const limit = hasLostNodes ? sites.length : Infinity;
  const wanted = isOnEveryNode ? sites.length : Math.min(size, limit);
  if (
    voters.length === wanted &&
    learners.length === replicas.length &&
    Boolean(localReads) === local_reads
  )
    return;
  throw new Violation(
    `a tenant's members differ from its record: ${JSON.stringify({ holder, voters, learners, localReads, size, replicas, local_reads })}`,
  );
}
