/**
 * The steps by which a tenant copies and follows an etcd (migration.proto). Each step is idempotent, so the
 * client resends a step whose outcome is unknown.
 */
import { create } from '@bufbuild/protobuf';
import {
  type MigratedAuth,
  type MigratedLease,
  type Migration,
  type MigrationBegin,
  type MigrationCopied,
  MigrationSchema,
  MigrationStateSchema,
  type MigrationStep,
  Migration_Phase as Phase,
} from '../../../common/gen/migration_pb.js';
import { type TenantChanged, TenantChangedSchema } from '../../../common/gen/tenant_pb.js';
import type { EtcdErrorName } from '../../../common/protocol/errors.ts';
import { migrationLimits } from '../../../common/protocol/limits.ts';
import { maxRevision } from '../../common/position.ts';
import { maxTtl } from '../../state/key-leases.ts';
import { failure, type Outcome } from '../../state/outcome.ts';
import { kinds } from '../../state/records.ts';
import { header } from '../../state/reply.ts';
import type { Store } from '../../state/store.ts';
import { secretBytes } from '../auth.ts';
import { compactTo } from '../compactions.ts';
import { applyEvents, applyPart, dropParts } from './events.ts';

type StepError = EtcdErrorName | null;

const textLengthMax = 256;

/** In this file, `index` is the log index of the entry that is being applied. */
export function* applyMigrationStep(
  store: Store,
  step: MigrationStep,
  index: number,
): Generator<void, Outcome<TenantChanged>> {
  const { progress, settings } = store;
  const before = progress.revision;
  const error = yield* applyStep(store, step, index);
  // Parts belong to the revision after the current one.
  if (progress.revision !== before) dropParts(store, index);
  if (error) return failure(error);
  const { migration } = settings;
  const value = create(MigrationStateSchema, {
    ...(migration && { migration }),
    revision: BigInt(progress.revision),
    compactRevision: BigInt(progress.compactRevision),
  });
  const result = { case: 'migration', value } as const;
  return {
    ok: true,
    response: create(TenantChangedSchema, { header: header(progress.revision), result }),
  };
}

function* applyStep(
  store: Store,
  request: MigrationStep,
  index: number,
): Generator<void, StepError> {
  const { progress, settings } = store;
  const { clusterId, copyId, after, isAbort, step } = request;
  const { migration } = settings;
  if (migration && migration.clusterId !== clusterId) return 'MigrationConflict';
  if (after > progress.revision) return 'MigrationConflict';
  if (step.case === 'begin') return begin(store, request, step.value, index);
  // The `copied` step clears the ID, so this step is a retry.
  if (
    step.case === 'copied' &&
    migration?.copyId === '' &&
    step.value.revision <= progress.revision
  )
    return null;
  if (migration?.copyId !== copyId) return 'MigrationConflict';
  if (isAbort !== (migration.phase === Phase.ABORTING)) return 'MigrationConflict';
  switch (step.case) {
    case 'events':
      return applyEvents(store, migration, step.value);
    case 'part':
      return after < progress.revision
        ? null
        : yield* applyPart(store, migration, step.value, index);
    case 'copied':
      return finishCopy(store, migration, step.value, index);
    case 'compact':
      return compact(store, step.value, index);
    case 'leases':
      return setLeases(store, step.value.leases, index);
    case 'auth':
      return setAuth(store, migration, step.value, index);
    case 'finish':
      if (after < progress.revision || migration.phase === Phase.COPYING)
        return 'MigrationConflict';
      dropParts(store, index);
      settings.setMigration(null, index);
      store.leases.restartTtls();
      return null;
    default:
      return 'BadMigrationStep';
  }
}

function begin(
  store: Store,
  { clusterId, copyId, after, isAbort }: MigrationStep,
  { source }: MigrationBegin,
  index: number,
): StepError {
  const { settings, progress } = store;
  const { migration } = settings;
  if (copyId === '' || copyId.length > textLengthMax) return 'BadMigrationStep';
  if (migration?.copyId === copyId) return null;
  if (!migration && (isAbort || !isUnused(store))) return 'MigrationConflict';
  if (!isAbort && (migration?.phase === Phase.ABORTING || after < progress.revision))
    return 'MigrationConflict';
  dropParts(store, index);
  const phase = isAbort ? Phase.ABORTING : Phase.COPYING;
  const record = { phase, clusterId, copyId, source: source.slice(0, textLengthMax) };
  settings.setMigration(create(MigrationSchema, record), index);
  settings.copiesBegun += 1;
  return null;
}

function isUnused({ progress, auth, leases }: Store): boolean {
  const hasAuth = auth.names(kinds.user).length + auth.names(kinds.role).length > 0;
  return progress.revision === 1 && !hasAuth && leases.page(null, 1).length === 0;
}

function finishCopy(
  store: Store,
  migration: Migration,
  copied: MigrationCopied,
  index: number,
): StepError {
  const { progress, versions, settings } = store;
  const { revision, compactRevision } = copied;
  if (revision < progress.revision || revision > maxRevision / 2 || compactRevision > revision)
    return 'BadMigrationStep';
  // Watches must not try to read the revisions that --bump-revision skips.
  if (migration.phase === Phase.FOLLOWING) settings.copiesBegun += 1;
  progress.revision = Number(revision);
  // Counts of keys in memory assume that each key has its whole history. Those in the pages do not.
  versions.save(progress);
  versions.completePages(progress);
  const isCopyFinished = migration.phase === Phase.COPYING;
  settings.setMigration(
    isCopyFinished ? { ...migration, phase: Phase.FOLLOWING, copyId: '' } : migration,
    index,
  );
  return compact(store, compactRevision, index);
}

function compact(store: Store, revision: bigint, index: number): StepError {
  if (revision > store.progress.revision) return 'FutureRev';
  if (revision > store.progress.compactRevision) compactTo(store, Number(revision), index);
  return null;
}

function setLeases({ leases }: Store, wanted: readonly MigratedLease[], index: number): StepError {
  if (wanted.length > migrationLimits.leasesPerStep) return 'BadMigrationStep';
  if (wanted.some(({ id, ttl }) => id === 0n || ttl > maxTtl)) return 'BadMigrationStep';
  for (const { id, ttl } of wanted) {
    const existing = leases.find(id);
    if (existing?.ttl === Number(ttl)) continue;
    if (existing) leases.end(existing, index);
    if (ttl > 0n) leases.grant({ id, ttl: Number(ttl), grant: index });
  }
  return null;
}

/** If the records do not fit, those before them stay, and the client reports the error. */
function setAuth(
  store: Store,
  migration: Migration,
  wanted: MigratedAuth,
  index: number,
): StepError {
  const { auth, settings } = store;
  const { users, roles, isEnabled, tokenSecret } = wanted;
  if (tokenSecret.length !== secretBytes) return 'BadMigrationStep';
  auth.raiseRevision();
  for (const [kind, kept] of [
    [kinds.user, users],
    [kinds.role, roles],
  ] as const) {
    const names = new Set(kept.map(({ name }) => name));
    for (const name of auth.names(kind)) if (!names.has(name)) auth.delete(kind, name, index);
  }
  for (const { name, permissions } of roles)
    if (!auth.putRole(name, permissions, index)) return 'AuthTooLarge';
  for (const { name, passwordHash: password, roles } of users) {
    const existing = auth.user(name);
    // A user's tokens stay valid unless the password has changed.
    const version = existing?.password === password ? existing.version : BigInt(auth.revision);
    if (!auth.putUser(name, { password, roles, version }, index)) return 'AuthTooLarge';
  }
  if (isEnabled !== auth.enabled) auth.setEnabled(isEnabled, isEnabled ? tokenSecret : null, index);
  settings.setMigration({ ...migration, authRevision: wanted.revision }, index);
  return null;
}
