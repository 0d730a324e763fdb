/**
 * Keeps a tenant at the revision of an etcd (etcd/node/migrate/README.md). All progress is in the tenant, so after
 * any failure the work simply starts again from the tenant's revision.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import type { QuorateError } from '../../../client/index.ts';
import { Migration_Phase as Phase } from '../../../src/common/gen/migration_pb.js';
import { type Event, Event_EventType, type KeyValue } from '../../../src/common/gen/mvcc_pb.js';
import { etcdErrors } from '../../../src/common/protocol/errors.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { type Comparison, compareKeys } from './compare.ts';
import { copySnapshot, leaseChanges } from './copy.ts';
import { checkNotEnded, type Ending, endingAfter, finishMigration } from './ending.ts';
import {
  conflict,
  hasCode,
  isConflict,
  refusal,
  sourceUnavailable,
  unavailable,
} from './errors.ts';
import { MigratedCopy, noAuth, quoted, type Write } from './migrated-copy.ts';
import { type EventStream, type Source, SourceCompacted } from './source.ts';
import type { MayRetry, Target } from './target.ts';
import { lockedOut, warningsAbout } from './warnings.ts';

export type Status =
  | { readonly phase: 'downloading'; readonly bytes: number }
  | { readonly phase: 'copying'; readonly percent: number }
  /** `lag` counts revisions. */
  | { readonly phase: 'following'; readonly revision: number; readonly lag: number }
  | { readonly phase: 'comparing'; readonly revision: number };

export interface Options {
  readonly onStatus: (status: Status) => void;
  readonly onNote: (message: string) => void;
  readonly mayRetry: MayRetry;
  /** How often the lag is measured, and the pause before a retry. */
  readonly tickMs: number;
  /** For how long etcd must have had no write before the tenant is opened. */
  readonly quietMs: number;
  /** Whether to open the tenant although some of etcd's data cannot be used in it. */
  readonly acceptsLoss?: boolean;
}

export type Finished =
  | { readonly outcome: 'finished'; readonly revision: number; readonly keys: number }
  | { readonly outcome: 'still-changing'; readonly revision: number; readonly key: string }
  | { readonly outcome: 'locked-out'; readonly revision: number; readonly users: readonly string[] }
  | ({ readonly outcome: 'different'; readonly revision: number } & Comparison);

/** Leases and the compact revision are copied once per this many ticks. */
const ticksPerUpkeep = 5;
/** A watch that delivers nothing for this many ticks while etcd is ahead is reopened. */
const ticksUntilStalled = 30;
const leasesAtOnce = 64;
/** How many keys a resumed migration compares, to notice a cluster that was recreated with the same ID. */
const sampledKeys = 100;
/** --abort would delete what may be the only copy. */
export const lostSourceAdvice =
  'If the etcd that was copied is lost for good, open the copy with --finish --force, without --from';

export class Migration {
  private readonly source: Source;
  private readonly replica: MigratedCopy;
  private readonly options: Options;
  private stream: EventStream | null = null;
  /** The last revision that `stream` has delivered. */
  private watchedTo = 0n;
  private failingSinceMs: number | null = null;

  /** Starts a migration if the tenant has none, and `mayStart`. Throws if the tenant cannot become a copy of this etcd. */
  static async open(
    source: Source,
    target: Target,
    options: Options,
    mayStart = true,
  ): Promise<Migration> {
    const { clusterId, revision } = await source.head();
    const replica = new MigratedCopy(
      target,
      await target.send({ case: 'query', value: {} }),
      clusterId,
    );
    const { migration } = replica.state;
    if (!migration && !mayStart) throw conflict(target.name);
    if (migration?.phase === Phase.ABORTING)
      throw refusal(`the migration of ${target.name} is being aborted; complete that with --abort`);
    if (migration && migration.clusterId !== clusterId)
      throw refusal(
        `${target.name} is a copy of etcd cluster ${migration.clusterId.toString(16)} (${migration.source}), but ${source.name} belongs to cluster ${clusterId.toString(16)}; check --from, or remove the copy with --abort. ${lostSourceAdvice}`,
      );
    if (!migration && clusterId === (await target.clusterId()))
      throw refusal(
        `${source.name} is the tenant ${target.name} itself; pass etcd's URL with --from, and Quorate's with --server`,
      );
    if (!migration)
      await replica.begin(source.name).catch((error) => {
        if (!isConflict(error)) throw error;
        const lowering =
          replica.revision > revision
            ? ` and would lower its revision and fencing tokens from ${replica.revision} to ${revision}`
            : '';
        throw refusal(
          `${target.name} has been written to, so it cannot take over etcd's revisions; migrate into a new tenant with --tenant, or replace this one with --replace, which requires QUORATE_API_TOKEN${lowering}`,
          'tenant-in-use',
        );
      });
    return new Migration(source, replica, options);
  }

  private constructor(source: Source, replica: MigratedCopy, options: Options) {
    this.source = source;
    this.replica = replica;
    this.options = options;
  }

  /** Follows etcd until another process finishes or aborts the migration. Returns how it ended. */
  follow(): Promise<Ending> {
    const { source, replica, options } = this;
    return this.withRetries(async (): Promise<never> => {
      for (let tick = 0; ; tick += 1) {
        const { revision } = await source.head();
        if (!this.stream) await this.resume(revision);
        else if (replica.revision < revision) await this.catchUp(revision, true);
        if (tick % ticksPerUpkeep === 0) await this.upkeep(false);
        await this.showLag();
        for (const end = steadyMs() + options.tickMs; steadyMs() < end;)
          await this.applyNext(Math.max(1, Math.ceil(end - steadyMs())));
        await replica.refresh();
        if (!replica.state.migration || replica.state.migration.phase === Phase.ABORTING)
          throw conflict(replica.target.name);
      }
    }).catch((error) => endingAfter(error, replica.target));
  }

  /** Opens the tenant for writes if etcd has stopped changing and both have the same keys. */
  finish(): Promise<Finished> {
    const { target } = this.replica;
    return this.withRetries(() => this.tryToFinish()).catch(async (error) => {
      throw conflict(target.name, await endingAfter(error, target));
    });
  }

  private async tryToFinish(): Promise<Finished> {
    const { source, replica, options } = this;
    await this.resume((await source.head()).revision);
    const { revision } = await source.head();
    const quietUntilMs = steadyMs() + options.quietMs;
    await this.catchUp(revision);
    await this.watchFrom(revision, true);
    options.onStatus({ phase: 'comparing', revision: Number(revision) });
    const comparison = await compareKeys(source, replica, revision);
    if (comparison.differing > 0)
      return { outcome: 'different', revision: Number(revision), ...comparison };
    await sleep(Math.max(0, quietUntilMs - steadyMs()));
    let write = await this.applyExpiries();
    if (!write) {
      await this.copyAuth();
      const users = await replica.lockedOutUsers();
      if (users.length > 0 && !options.acceptsLoss)
        return { outcome: 'locked-out', revision: Number(revision), users };
      if (users.length > 0) options.onNote(`warning: ${lockedOut(users)}`);
      // A lease that is missing from etcd's list has lost its keys before the revision that is read next.
      await this.upkeep(true);
      write = await this.applyExpiries();
    }
    if (write)
      return {
        outcome: 'still-changing',
        revision: Number(write.modRevision),
        key: quoted(write.key),
      };
    // Another process that follows etcd may be ahead of what was checked here.
    replica.state.revision = this.watchedTo;
    if (!(await finishMigration(replica)))
      throw unavailable('etcd changed while the tenant was being opened');
    return { outcome: 'finished', revision: Number(this.watchedTo), keys: comparison.keys };
  }

  /**
   * Catches up with etcd, where leases keep expiring after the clients have stopped. Returns the first write
   * that is not such an expiry.
   */
  private async applyExpiries(): Promise<KeyValue | null> {
    let write: KeyValue | null = null;
    await this.catchUp((await this.source.head()).revision, false, (events) => {
      const isExpiry = ({ type, prevKv }: Event) =>
        type === Event_EventType.DELETE && prevKv?.lease;
      write ??= events.find((event) => !isExpiry(event))?.kv ?? null;
    });
    return write;
  }

  /** Repeats the work after temporary failures of etcd. The target retries its own requests. */
  private async withRetries<T>(work: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await work();
      } catch (error) {
        this.failingSinceMs ??= steadyMs();
        const mayRetry =
          hasCode(error, sourceUnavailable) &&
          this.options.mayRetry(error as QuorateError, this.failingSinceMs);
        if (!mayRetry && !(error instanceof SourceCompacted)) throw this.explained(error);
      } finally {
        this.stream?.close();
        this.stream = null;
      }
      await sleep(this.options.tickMs);
      await checkNotEnded(this.replica.target);
    }
  }

  /** Copies a snapshot if necessary, and opens the watch. */
  private async resume(sourceRevision: bigint): Promise<void> {
    const { source, replica, options } = this;
    await replica.refresh();
    const { revision, migration } = replica.state;
    if (!migration || migration.phase === Phase.ABORTING) throw conflict(replica.target.name);
    // Another process may have followed etcd since `sourceRevision` was read.
    if (revision > sourceRevision && revision > (await source.head()).revision)
      throw this.diverged(
        `the tenant is at revision ${revision}, but etcd only at ${sourceRevision}`,
      );
    if (migration.phase === Phase.COPYING) return this.copy();
    if ((await source.compactedAbove(revision)) !== null) {
      options.onNote(
        `etcd has compacted the events after revision ${revision}, so a new snapshot is needed`,
      );
      return this.copy();
    }
    await this.watchFrom(revision);
    const [difference] = (await compareKeys(source, replica, revision, sampledKeys)).examples;
    if (difference) throw this.diverged(`at revision ${revision}, ${difference}`);
  }

  private async copy(): Promise<void> {
    const { source, replica } = this;
    const { onStatus } = this.options;
    const snapshot = await source.snapshot((bytes) => onStatus({ phase: 'downloading', bytes }));
    try {
      for (const warning of warningsAbout(snapshot)) this.options.onNote(`warning: ${warning}`);
      await replica.refresh();
      if (!replica.state.migration) throw conflict(replica.target.name);
      if (snapshot.revision < replica.revision)
        throw unavailable("etcd's snapshot is older than the tenant");
      // The watch buffers the events that etcd may compact while the snapshot is being copied.
      await this.watchFrom(BigInt(snapshot.revision));
      await replica.begin(source.name);
      await copySnapshot(replica, snapshot, (share) =>
        onStatus({ phase: 'copying', percent: Math.floor(100 * share) }),
      );
    } finally {
      await snapshot.close();
    }
  }

  private async watchFrom(revision: bigint, withPrevious = false): Promise<void> {
    this.stream?.close();
    this.stream = await this.source.watch(revision + 1n, withPrevious);
    this.watchedTo = revision;
  }

  private async catchUp(
    revision: bigint,
    showsLag = false,
    onEvents?: (events: Event[]) => void,
  ): Promise<void> {
    const { tickMs } = this.options;
    for (let [progressAtMs, shownAtMs] = [steadyMs(), steadyMs()]; this.watchedTo < revision;) {
      const events = await this.applyNext(tickMs);
      onEvents?.(events);
      if (events.length > 0) progressAtMs = steadyMs();
      if (steadyMs() - progressAtMs > ticksUntilStalled * tickMs)
        throw unavailable(`etcd has sent no events after revision ${this.watchedTo}`);
      if (!showsLag || steadyMs() - shownAtMs < tickMs) continue;
      await this.showLag();
      shownAtMs = steadyMs();
    }
  }

  private async applyNext(waitMs: number): Promise<Event[]> {
    const events = await (this.stream as EventStream).take(waitMs);
    const revisions: Write[][] = [];
    for (const { kv } of events as { kv: KeyValue }[]) {
      if (kv.modRevision !== this.watchedTo) {
        // etcd 3.4 omits deletes at the compact revision.
        if (kv.modRevision !== this.watchedTo + 1n)
          throw unavailable(`etcd did not send revision ${this.watchedTo + 1n}`);
        this.watchedTo = kv.modRevision;
        revisions.push([]);
      }
      const writes = revisions.at(-1) as Write[];
      writes.push({ kv, sub: writes.length });
    }
    await this.replica.apply(revisions);
    return events;
  }

  private async showLag(): Promise<void> {
    const revision = Number(this.replica.revision);
    const lag = Number((await this.source.head()).revision) - revision;
    this.failingSinceMs = null;
    this.options.onStatus({ phase: 'following', revision, lag });
  }

  /** Copies what no watch reports: leases and the compact revision. `isFinal` also checks the TTLs of known leases. */
  private async upkeep(isFinal: boolean): Promise<void> {
    const { source, replica } = this;
    const compacted = await source.compactedAbove(replica.state.compactRevision);
    if (compacted !== null && compacted <= replica.revision)
      await replica.step({ case: 'compact', value: compacted });
    // The tenant is read first, so that no lease is removed which another process has just copied.
    const present = await replica.leases();
    const ids = await source.leaseIds();
    const wanted = new Map<bigint, bigint>();
    const lookUp = async () => {
      for (let id = ids.pop(); id !== undefined; id = ids.pop())
        wanted.set(id, (!isFinal && present.get(id)) || (await source.grantedTtl(id)));
    };
    await Promise.all(Array.from({ length: leasesAtOnce }, lookUp));
    await replica.setLeases(leaseChanges(present, wanted));
  }

  /** Only a snapshot has the password hashes, so this avoids one if the auth revision shows no change. */
  private async copyAuth(): Promise<void> {
    const { source, replica, options } = this;
    if (!(await source.hasUsersOrRoles())) return replica.setAuth(noAuth);
    await replica.refresh();
    const { migration, authEnabled } = replica.state;
    const status = await source.authStatus();
    if (status?.authRevision === migration?.authRevision && status?.enabled === authEnabled) return;
    const snapshot = await source.snapshot((bytes) =>
      options.onStatus({ phase: 'downloading', bytes }),
    );
    await snapshot.close();
    for (const warning of warningsAbout(snapshot)) options.onNote(`warning: ${warning}`);
    await replica.setAuth(snapshot);
  }

  private explained(error: unknown): unknown {
    const isDiverged =
      error instanceof Error && error.message.includes(etcdErrors.MigrationDiverged.message);
    return isDiverged
      ? this.diverged(
          `its events after revision ${this.replica.revision} do not fit the tenant's keys`,
        )
      : error;
  }

  private diverged(evidence: string): Error {
    return refusal(
      `etcd no longer has the history that ${this.replica.target.name} was copied from (${evidence}); it may have been restored or recreated. To copy it again, remove the copy with --abort first. ${lostSourceAdvice}`,
    );
  }
}
