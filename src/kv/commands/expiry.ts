/**
 * Keys with deadlines (docs/decisions/deadlines.md). The only clock here is the time of the entry, and a key
 * disappears only through an ordinary delete (consensus rule 21).
 */
import { create } from '@bufbuild/protobuf';
import { checkPut } from '../../common/etcd/checks.ts';
import type { TtlPut } from '../../common/gen/expiry_pb.js';
import { type PutRequest, PutRequestSchema } from '../../common/gen/rpc_pb.js';
import { leaseName } from '../access/author.ts';
import { type Needs, needsOfPut, needsOfRead, rootOnly } from '../access/needs.ts';
import { overdueLeases } from '../access/overdue.ts';
import { deadlineRulesVersion, reclaimRulesVersion } from '../common/rules-versions.ts';
import { drain } from '../reads/range.ts';
import { convertLease, endOwnLease } from '../state/key-leases.ts';
import { failure } from '../state/outcome.ts';
import type { Store } from '../state/store.ts';
import { hasKeys } from '../state/unused-leases.ts';
import { putCommand } from './keys.ts';
import { deleteAttachedKeys } from './leases.ts';
import { type CommandResult, ttlPutResult } from './result.ts';
import type { CommandSpec } from './spec.ts';
import { type EntryBudget, runChange } from './write.ts';

export const ttlPutCommand: CommandSpec<'ttlPut'> = {
  rulesVersion: () => deadlineRulesVersion,
  sender: () => 'client',
  // The response reveals whether the key existed.
  needs: (request) => [
    ...needsOfPut(putOf(request)),
    ...needsOfRead({ key: request.key, rangeEnd: new Uint8Array() }),
  ],
  refusal: (settings) => settings.writeRefusal,
  isRefusedIfCorrupt: () => true,
  bytesAdded: (request) => putCommand.bytesAdded(putOf(request)),
  operations: (request) => putCommand.operations(putOf(request)),
  allowsIdempotencyKey: false,
  auditEvent: null,
  *apply(store, request, { entry }) {
    const put = putOf(request);
    const error = checkPut(put);
    if (error) return failure(error);
    const outcome = yield* runChange(store, entry, (change) =>
      change.putWithTtl(put, request.ttlMs),
    );
    return outcome.ok ? ttlPutResult(outcome.response, outcome.created, outcome.lease) : outcome;
  },
};

/** No alarm blocks these, because reads and keep-alives wait for them. */
const leaderCommand: Omit<CommandSpec<'expire' | 'leaseConvert'>, 'apply'> = {
  rulesVersion: () => deadlineRulesVersion,
  sender: () => 'leader',
  needs: () => rootOnly,
  refusal: (settings) => settings.writeRefusal,
  isRefusedIfCorrupt: () => false,
  bytesAdded: () => 0,
  operations: () => [],
  allowsIdempotencyKey: false,
  auditEvent: null,
};

export const expireCommand: CommandSpec<'expire'> = {
  ...leaderCommand,
  rulesVersion: ({ unusedIds }) =>
    unusedIds.length > 0 ? reclaimRulesVersion : deadlineRulesVersion,
  apply(store, { ids, limit, untilMs, unusedIds }, { entry }) {
    if (unusedIds.length > 0) return expired(endUnused(store, unusedIds.map(String)));
    const earliest = store.fixed.due(Number(untilMs), limit);
    return expired(expire(store, [...ids.map(String), ...earliest], entry));
  },
};

export const leaseConvertCommand: CommandSpec<'leaseConvert'> = {
  ...leaderCommand,
  apply(store, request, { entry, index }) {
    const { fixed } = store;
    const ids = request.ids.map(String);
    for (const id of ids) if (!fixed.isDue(id, fixed.entryTime)) convertLease(store, id, index);
    return expired(expire(store, ids, entry));
  },
};

/** Deletes the overdue keys that a command could observe. After 'backlog', some may be left. */
export function expireAccessed(
  store: Store,
  needs: Needs,
  entry: EntryBudget,
): 'none' | 'expired' | 'backlog' {
  const ids = overdueLeases(store, needs, store.fixed.entryTime);
  if (ids === 'backlog' || expire(store, ids, entry) < ids.length) return 'backlog';
  return ids.length > 0 ? 'expired' : 'none';
}

/**
 * Deletes those of the leases that are due, each in its own revision, as far as the entry's budget allows.
 * Returns how many. It never yields, because an entry starts over if the member crashes between two turns.
 */
function expire(store: Store, ids: readonly string[], entry: EntryBudget): number {
  const { fixed, stamp } = store;
  const { who } = stamp;
  stamp.who = leaseName;
  let count = 0;
  for (const id of ids) {
    if (!fixed.isDue(id, fixed.entryTime)) continue;
    const areKeysLeft = drain(deleteAttachedKeys(store, id, entry));
    if (areKeysLeft) break;
    fixed.end(id);
    count += 1;
  }
  stamp.who = who;
  return count;
}

/** Returns how many leases have ended. A client may have attached a key since the leader chose them. */
function endUnused(store: Store, ids: readonly string[]): number {
  const unused = ids.filter((id) => store.fixed.find(id) && !hasKeys(store, id));
  for (const id of unused) endOwnLease(store, id);
  // This makes the turn save the progress, which frees the space.
  store.sql.writes += 1;
  return unused.length;
}

function expired(count: number): CommandResult {
  return { ok: true, response: { case: 'expire', value: { count } } };
}

function putOf({ key, value }: TtlPut): PutRequest {
  return create(PutRequestSchema, { key, value });
}
