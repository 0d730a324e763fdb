/**
 * The action for each flag of `quorate migrate`. Each action reports its result and returns the
 * exit code.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { QuorateError } from '../../../client/index.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import {
  abortMigration,
  checkNotEnded,
  type Ending,
  endingAfter,
  openUnverified,
  orphanTtl,
} from './ending.ts';
import { conflict, hasCode, refusal, sourceIsQuorate, sourceUnavailable } from './errors.ts';
import type { EtcdSource } from './etcd-source.ts';
import { type Finished, lostSourceAdvice, Migration, type Options } from './migration.ts';
import type { Report } from './report.ts';
import type { Replaced, Tenant } from './target.ts';
import { lockedOut } from './warnings.ts';

interface Run {
  readonly source: EtcdSource;
  readonly tenant: Tenant;
  readonly options: Options;
  readonly report: Report;
}

const v2Loss = 'etcd has keys in its v2 store, which cannot be copied';

export async function follow(
  run: Run,
  status: 'missing' | 'migrating' | 'other',
  mayReplace: boolean,
): Promise<number> {
  const { tenant, report } = run;
  const ending = await (status === 'migrating'
    ? resume(run)
    : start(run, status === 'missing', mayReplace));
  const { message } = conflict(tenant.name, ending);
  report[ending === 'aborted' ? 'failure' : 'result']({ outcome: 'ended', ending }, message);
  return ending === 'aborted' ? 1 : 0;
}

async function start(run: Run, isMissing: boolean, mayReplace: boolean): Promise<Ending> {
  const { source, tenant, options } = run;
  await checkSource(run, isMissing);
  await warnOfV2Keys(run);
  if (isMissing) await tenant.create();
  const migration = await Migration.open(source, tenant, options).catch(async (error) => {
    if (!hasCode(error, 'tenant-in-use')) throw error;
    if (!(await replaceIfEmptied(run))) {
      if (!mayReplace) throw error;
      await replace(run);
    }
    return Migration.open(source, tenant, options);
  });
  return migration.follow();
}

/** Runs before the tenant is created, replaced or closed to writes. */
async function checkSource({ source, tenant }: Run, isMissing: boolean): Promise<void> {
  // A new migration with an unreachable etcd is more likely a mistake in --from than an outage.
  await checkAccess(source, null).catch(async (error) => {
    throw (await source.servesQuorateApi()) ? sourceIsQuorate(source.name) : error;
  });
  // With `--snapshot-format etcd`, a Quorate can be followed like any etcd.
  if (!(await source.sendsQuorateSnapshots())) return;
  // `Migration.open` has a better message if the source is the tenant itself.
  if (isMissing || (await source.head()).clusterId !== (await tenant.clusterId()))
    throw sourceIsQuorate(source.name);
}

/** Never starts a migration or replaces the tenant, which may have been opened while etcd was unavailable. */
async function resume(run: Run): Promise<Ending> {
  const { source, tenant, options } = run;
  let migration: Migration;
  try {
    await checkAccess(source, run);
    await warnOfV2Keys(run);
    migration = await Migration.open(source, tenant, options, false);
  } catch (error) {
    return endingAfter(error, tenant);
  }
  return migration.follow();
}

/** An emptied tenant continues its former revisions, but a migration needs etcd's. Returns whether it was replaced. */
async function replaceIfEmptied(run: Run): Promise<boolean> {
  const { source, tenant } = run;
  if (!(await tenant.wasEmptied())) return false;
  const head = await source.head();
  const old = await tenant.replace(head.clusterId, source.name, true).catch((error) => {
    if (!hasCode(error, 'tenant-exists')) throw error;
  });
  if (old) warnOfLowerRevision(run, old, head.revision);
  return old !== undefined;
}

async function replace(run: Run): Promise<void> {
  const { source, tenant, report } = run;
  const { name } = tenant;
  const head = await source.head();
  const old = await tenant.replace(head.clusterId, source.name);
  report.note(
    `replaced ${name}, whose API tokens no longer work. Its data is kept as a deleted tenant; to bring it back, without its history, run \`quorate tenants undelete ${name} ${old.id} --replace\``,
  );
  warnOfLowerRevision(run, old, head.revision);
}

function warnOfLowerRevision(
  { tenant: { name }, report }: Run,
  old: Replaced,
  revision: bigint,
): void {
  if (old.revision > revision)
    report.note(
      `warning: this lowers the revision of ${name} from ${old.revision} to etcd's ${revision}, so revisions and fencing tokens will be issued again. Restart the clients that used ${name}, and reset any fencing tokens that they have stored`,
    );
}

export async function cutOver(run: Run): Promise<number> {
  const { source, tenant, options, report } = run;
  try {
    await checkAccess(source, run);
    if (await hasV2Keys(run)) {
      if (!options.acceptsLoss) {
        report.failure(
          { outcome: 'v2-keys' },
          `${v2Loss}. ${tenant.name} stays read-only; move those keys to the v3 API, or pass --accept-loss to finish without them`,
        );
        return 1;
      }
      report.note(`warning: ${v2Loss}`);
    }
    const migration = await Migration.open(source, tenant, options, false).catch(async (error) => {
      throw conflict(tenant.name, await endingAfter(error, tenant));
    });
    return reportFinish(await migration.finish(), tenant.name, report);
  } catch (error) {
    if (hasCode(error, sourceUnavailable))
      (error as Error).message +=
        `\n${tenant.name} stays read-only; run --finish again when etcd is back. ${lostSourceAdvice}`;
    throw error;
  }
}

export async function forceOpen(
  tenant: Tenant,
  source: EtcdSource | undefined,
  bump: number,
  report: Report,
): Promise<number> {
  const responds = await (source &&
    checkAccess(source, null).then(
      () => true,
      (error) => !hasCode(error, sourceUnavailable),
    ));
  if (responds)
    throw refusal(
      `etcd at ${source?.name} responds, so nothing was changed; run --finish without --force to verify the copy. ${lostSourceAdvice}`,
    );
  const result = await openUnverified(tenant, BigInt(bump));
  const { copiedRevision, revision, orphanedLeases } = result;
  const reuse =
    bump > 0
      ? ''
      : ', and their revisions and fencing tokens will be issued again; restart all clients';
  report.note(
    `warning: the copy was not compared with etcd. Any writes after revision ${copiedRevision} are lost${reuse}. Users and roles are those of the last snapshot`,
  );
  if (orphanedLeases > 0)
    report.note(
      `warning: ${orphanedLeases} leases had not been copied yet, and were given a TTL of ${orphanTtl} s`,
    );
  report.result(
    { outcome: 'forced', revision, copied_revision: copiedRevision },
    `${tenant.name} is open for writes at revision ${revision}`,
  );
  return 0;
}

export async function abort(tenant: Tenant, report: Report): Promise<number> {
  const outcome = await abortMigration(tenant, () => tenant.purge());
  const { name } = tenant;
  const texts = {
    deleted: `deleted the unfinished copy ${name}`,
    unused: `aborted the migration; nothing had been copied into ${name}`,
    emptied: `deleted the copied keys, leases, users and roles, so ${name} is empty and accepts writes. It keeps its revision; to migrate into it again, pass --replace, which requires QUORATE_API_TOKEN`,
  };
  report.result({ outcome }, texts[outcome]);
  return 0;
}

/** Throws if the user is not root, or if no endpoint responds. With `waiting`, it retries as its options allow, while the migration lasts. */
async function checkAccess(source: EtcdSource, waiting: Run | null): Promise<void> {
  const endpoints = source.name.split(',').length;
  for (let attempt = 1, sinceMs = steadyMs(); ; attempt += 1) {
    try {
      await source.hasUsersOrRoles();
      return;
    } catch (error) {
      if (!hasCode(error, sourceUnavailable)) throw error;
      if (attempt < endpoints) continue;
      if (!waiting?.options.mayRetry(error as QuorateError, sinceMs)) throw error;
      await sleep(waiting.options.tickMs);
      await checkNotEnded(waiting.tenant);
    }
  }
}

async function warnOfV2Keys(run: Run): Promise<void> {
  if (await hasV2Keys(run))
    run.report.note(`warning: ${v2Loss}; --finish will require --accept-loss`);
}

async function hasV2Keys({ source, report }: Run): Promise<boolean> {
  const found = await source.v2Keys();
  if (typeof found === 'boolean') return found;
  report.note(
    `warning: cannot check whether etcd has keys in its v2 store, which would not be copied: ${found.error}`,
  );
  return false;
}

function reportFinish(result: Finished, name: string, report: Report): number {
  const { revision } = result;
  const closed = `${name} stays read-only`;
  if (result.outcome === 'finished') {
    report.result(
      result,
      `${name} is open for writes at revision ${revision}; all ${result.keys} keys match`,
    );
    return 0;
  }
  if (result.outcome === 'still-changing') {
    report.failure(
      result,
      `etcd is still changing: revision ${revision} wrote ${result.key}. ${closed}; stop etcd's clients and run --finish again`,
    );
    return 1;
  }
  if (result.outcome === 'locked-out') {
    report.failure(
      result,
      `${lockedOut(result.users)}. ${closed}; pass --accept-loss to finish, and then set their passwords`,
    );
    return 1;
  }
  const lines = result.examples.map((example) => `\n  ${example}`).join('');
  report.failure(
    result,
    `keys that differ at revision ${revision}: ${result.differing}${lines}\n${closed}; remove it with --abort, and migrate again`,
  );
  return 1;
}
