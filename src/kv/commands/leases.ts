/**
 * Lease commands, with the semantics of etcd's lessor.
 *
 * Revoking or expiring a lease deletes its keys in one revision, in byte order. A lease with more
 * keys than one entry may change is deleted in several steps. From the first step on, clients don't
 * see the lease, and the leader proposes its expiry again until no key is left.
 */
import { create } from '@bufbuild/protobuf';
import type { LeaseExpire } from '../../common/gen/command_pb.js';
import {
  type LeaseGrantRequest,
  type LeaseGrantResponse,
  LeaseGrantResponseSchema,
  type LeaseRevokeRequest,
  type LeaseRevokeResponse,
  LeaseRevokeResponseSchema,
} from '../../common/gen/rpc_pb.js';
import { leaseName } from '../access/author.ts';
import { anyChange, needsOfLeases, rootOnly } from '../access/needs.ts';
import { leaseRulesVersion, recoveryRulesVersion } from '../common/rules-versions.ts';
import { attachedKeys } from '../state/attachments.ts';
import { type AnyLease, convertLease, findLease, maxTtl, minTtl } from '../state/key-leases.ts';
import { failure, type Outcome } from '../state/outcome.ts';
import { header, ReplyBudget } from '../state/reply.ts';
import type { Store } from '../state/store.ts';
import { type LeaseExpired, tagged } from './result.ts';
import type { CommandSpec } from './spec.ts';
import { type EntryBudget, PendingChange } from './write.ts';

/** What etcd's quota counts for a lease. */
const leaseOverheadBytes = 64;

export const leaseGrantCommand: CommandSpec<'leaseGrant'> = {
  rulesVersion: () => leaseRulesVersion,
  sender: () => 'client',
  needs: () => anyChange,
  refusal: (settings) => settings.writeRefusal,
  isRefusedIfCorrupt: () => true,
  bytesAdded: () => leaseOverheadBytes,
  operations: () => [],
  allowsIdempotencyKey: true,
  auditEvent: null,
  apply: (store, request, { index }) => tagged('leaseGrant', grantLease(store, request, index)),
};

export const leaseRevokeCommand: CommandSpec<'leaseRevoke'> = {
  rulesVersion: () => leaseRulesVersion,
  sender: () => 'client',
  needs: ({ ID }) => [...anyChange, ...needsOfLeases('write', [ID])],
  refusal: (settings) => settings.writeRefusal,
  isRefusedIfCorrupt: () => true,
  bytesAdded: () => 0,
  operations: () => [],
  allowsIdempotencyKey: false,
  auditEvent: null,
  *apply(store, request, { entry, index }) {
    return tagged('leaseRevoke', yield* revokeLease(store, request, entry, index));
  },
};

/**
 * No alarm blocks an expiry, so locks are released on time. A suspension or migration does, because
 * nobody could keep the lease alive.
 */
export const leaseExpireCommand: CommandSpec<'leaseExpire'> = {
  rulesVersion: () => leaseRulesVersion,
  sender: () => 'leader',
  needs: () => rootOnly,
  refusal: (settings) => settings.writeRefusal,
  isRefusedIfCorrupt: () => false,
  bytesAdded: () => 0,
  operations: () => [],
  allowsIdempotencyKey: false,
  auditEvent: null,
  *apply(store, request, { entry, index, isOutermost }) {
    if (isOutermost) store.stamp.who = leaseName;
    return tagged('leaseExpire', yield* expireLease(store, request, entry, index));
  },
};

/** In this file, `index` is the log index of the entry that is being applied. */
export function grantLease(
  store: Store,
  request: LeaseGrantRequest,
  index: number,
): Outcome<LeaseGrantResponse> {
  const { ID: id, TTL: requestedTtl } = request;
  if (id === 0n) return failure('LeaseNotFound');
  if (requestedTtl > maxTtl) return failure('LeaseTTLTooLarge');
  // A lease that is being deleted still holds its ID, because its keys would be indistinguishable
  // from those of a new lease.
  if (findLease(store, id)) return failure('LeaseExist');
  const ttl = BigInt(Math.max(Number(requestedTtl), minTtl));
  store.leases.grant({ id, ttl: Number(ttl), grant: index });
  const response = create(LeaseGrantResponseSchema, {
    header: header(store.progress.revision),
    ID: id,
    TTL: ttl,
  });
  return { ok: true, response };
}

function* revokeLease(
  store: Store,
  { ID: id }: LeaseRevokeRequest,
  entry: EntryBudget,
  index: number,
): Generator<void, Outcome<LeaseRevokeResponse>> {
  const lease = findLease(store, id);
  if (!lease || lease.ttl === 0) return failure('LeaseNotFound');
  if (needsOwnEntry(store, lease, entry)) return failure('TooManyRequests');
  yield* deleteLease(store, lease, entry, index);
  const response = create(LeaseRevokeResponseSchema, { header: header(store.progress.revision) });
  return { ok: true, response };
}

/**
 * Expires only the grant that the command names, not a later one with the same ID
 * (consensus-rules.md 6).
 */
function* expireLease(
  store: Store,
  { id, grant }: LeaseExpire,
  entry: EntryBudget,
  index: number,
): Generator<void, Outcome<LeaseExpired>> {
  const lease = store.leases.find(id);
  if (!lease || BigInt(lease.grant) !== grant) return { ok: true, response: { left: false } };
  return { ok: true, response: { left: yield* deleteLease(store, lease, entry, index) } };
}

/**
 * Whether to refuse the revoke, so that the client resends it in an entry of its own. After a
 * successful revoke the client must find no key of the lease, so the whole lease has to fit into
 * the entry's remaining budget. Keys are counted individually, because page boundaries differ
 * between members.
 */
function needsOwnEntry(store: Store, lease: AnyLease, entry: EntryBudget): boolean {
  const { limits, progress } = store;
  if (entry.changesLeft === limits.changes || progress.rulesVersion < recoveryRulesVersion)
    return false;
  if (entry.visitsLeft < 0) return true;
  const countMax = Math.min(limits.changes, entry.visitsLeft) + 1;
  let count = 0;
  for (const page of attachedKeys(store, lease.id.toString())) {
    count = Math.min(countMax, count + page.length);
    if (count === countMax) break;
  }
  entry.visitsLeft -= count;
  return entry.visitsLeft < 0 || (count > entry.changesLeft && count <= limits.changes);
}

/** Deletes as many keys of the lease as the entry may still change. Returns whether any are left. */
function* deleteLease(
  store: Store,
  { id }: AnyLease,
  entry: EntryBudget,
  index: number,
): Generator<void, boolean> {
  const { leases, fixed } = store;
  const left = yield* deleteAttachedKeys(store, id.toString(), entry);
  // Only an ordinary lease can be revoked in several steps.
  if (left) convertLease(store, id.toString(), index);
  const lease = leases.find(id);
  if (!lease) fixed.end(id.toString());
  else if (left) leases.beginDelete(lease, index);
  else leases.end(lease, index);
  return left;
}

/** Like `deleteLease`, but keeps the lease itself. */
export function* deleteAttachedKeys(
  store: Store,
  id: string,
  entry: EntryBudget,
): Generator<void, boolean> {
  const { attachments, limits } = store;
  const change = new PendingChange(store, entry, new ReplyBudget(0));
  let last: Uint8Array | null = null;
  let left = false;
  for (const page of attachedKeys(store, id, limits.pages.bytesMax)) {
    const keys = page.slice(0, entry.changesLeft);
    left = keys.length < page.length;
    change.deleteKeys(keys);
    last = keys[keys.length - 1] ?? last;
    if (left) break;
    yield;
  }
  change.finish();
  if (!left || last) attachments.clear(id, left ? last : null);
  return left;
}
