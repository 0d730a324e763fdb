/** The history of the keys: iterates over the pages of `GET /v1/changes`, and reverts keys. */

import { isCode } from '../errors.ts';
import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import { asWrite, type CallOptions, type Calls } from '../transport/calls.ts';
import {
  type Moment,
  queryOf,
  type Range,
  rangeQuery,
  refuseEmptyBounds,
  refuseLostBound,
} from '../transport/query.ts';
import type { ApiRequest } from '../transport/request.ts';
import { historyReplaced, SameTenant } from '../transport/same-tenant.ts';
import { tenantIdOf } from '../transport/session.ts';
import { dateOf } from '../util/time.ts';
import { type Change, changeOf, changeShape, type WireChange } from '../watches/watch.ts';
import { type Key, keyOf } from './item.ts';
import { wirePart } from './txn.ts';

export interface HistoryOptions extends CallOptions {
  /** Start of the range, inclusive. Default: the oldest change that has not been compacted. */
  readonly from?: Moment | undefined;
  /** End of the range, inclusive. A date such as `2026-12-21` includes that whole day. Default: now. */
  readonly to?: Moment | undefined;
  /** The maximum number of changes. Default: no limit. */
  readonly limit?: number | undefined;
  /** `asc` returns the oldest change first. Default: `desc`. */
  readonly order?: 'asc' | 'desc' | undefined;
  /** Omits the values. */
  readonly keysOnly?: boolean | undefined;
}

export const historyRules = {
  from: rule.printable,
  to: rule.printable,
  limit: rule.printable,
  order: rule.printable,
  keysOnly: rule.boolean,
  ...rule.call,
} satisfies Rules<HistoryOptions>;

export interface PastChange extends Change {
  /** The time on the service's clock, or null if none was recorded for this change. */
  readonly time: Date | null;
  /** `operator`, `person:NAME`, `user:NAME`, `token:NAME`, `lease`, or empty for a client without a token. */
  readonly who: string | null;
}

export interface WirePage {
  readonly changes: readonly (WireChange & {
    readonly time: string | null;
    readonly who: string | null;
  })[];
  readonly next_cursor: string | null;
  readonly compact_revision: number | null;
}

const pageShape = {
  changes: [{ ...changeShape, time: 'string null', who: 'string null' }],
  next_cursor: 'string null',
  compact_revision: 'number null',
} as const;

/** The limits on the number of changed keys in a page. One revision may change many keys. */
const pageKeysMin = 100;
const pageKeysMax = 1_000;

export async function* changes(
  calls: Calls,
  request: Range & HistoryOptions,
): AsyncGenerator<PastChange, number | null, undefined> {
  const { from, to, order, keysOnly, limit: count = Infinity } = request;
  const limit = Math.min(pageKeysMax, Math.max(pageKeysMin, count + 1));
  /**
   * A change is complete only when the next one begins, because a revision may continue on the next
   * page.
   */
  let last: PastChange | undefined;
  let cursor: string | undefined;
  const tenant = new SameTenant();
  let tenantId = '';
  const onHeaders = (headers: Headers) => {
    tenantId = tenantIdOf(headers);
  };
  for (let remaining = count; remaining > 0;) {
    const query = queryOf({ from, to, order, keys_only: keysOnly, limit, cursor });
    const path = `/v1/changes?${rangeQuery(request)}&${query}`;
    const page: WirePage = await calls.read<WirePage>(path, pageShape, request, { onHeaders });
    if (tenant.differs(tenantId)) throw historyReplaced();
    for (const wire of page.changes) {
      const next = { ...changeOf(wire), time: dateOf(wire.time), who: wire.who };
      if (last?.revision === next.revision) {
        last = { ...last, events: [...last.events, ...next.events] };
        continue;
      }
      if (last) {
        yield last;
        remaining -= 1;
        if (remaining === 0) return null;
      }
      last = next;
    }
    cursor = page.next_cursor ?? undefined;
    if (cursor === undefined) {
      if (last) yield last;
      return page.compact_revision;
    }
  }
  return null;
}

export interface RevertOptions extends CallOptions {
  /** The time or revision to revert to. */
  readonly at: Moment;
  /** Reports what would change, including the first affected keys, without changing anything. */
  readonly dryRun?: boolean | undefined;
  /** Fails if any of the keys changed after this revision, such as the revision of a dry run. */
  readonly unchangedSince?: number | undefined;
  /** Reverts even if keys from Workers KV may be lost. */
  readonly force?: boolean | undefined;
  /** Sends an idempotency key, so that a second copy of the request undoes no newer write. Default: the client's `once`. Pass a string to use your own key. */
  readonly once?: boolean | string | undefined;
}

export const revertRules = {
  at: rule.printable,
  dryRun: rule.guard(rule.boolean),
  unchangedSince: rule.guard(rule.printable),
  force: rule.boolean,
  once: rule.once,
  ...rule.call,
} satisfies Rules<RevertOptions>;

export interface Reverted {
  /** The number of keys that were restored to their earlier value. */
  readonly restored: number;
  /** The number of keys that were deleted, because they did not exist at that time. */
  readonly deleted: number;
  /** The number of keys that differ but were left unchanged because of their leases. */
  readonly leased: number;
  /** The tenant's revision after the revert, or at the time of the dry run. */
  readonly revision: number;
  /** How a move from Workers KV affects the revert. */
  readonly warning?: string | undefined;
  /** The first affected keys. Present only in a dry run. */
  readonly keys?: readonly { readonly type: 'put' | 'delete'; readonly key: Key }[];
}

export interface WireReverted extends Omit<Reverted, 'keys'> {
  readonly keys?: readonly { type: 'put' | 'delete'; key: string; key_encoding?: string }[];
}

/**
 * Sends a revert with an idempotency key. While the server or a member runs 0.13.0, the service refuses the key, and a
 * revert whose caller has chosen none is sent without it.
 */
export async function sendRevert<T>(
  once: boolean | string,
  send: (key: Pick<ApiRequest, 'headers' | 'hasChosenKey'>) => Promise<T>,
): Promise<T> {
  try {
    return await send(asWrite(once));
  } catch (error) {
    const isKeyRefused = isCode(error, 'bad-request') && error.message.includes('idempotency-key');
    if (once !== true || !isKeyRefused) throw error;
    return send({});
  }
}

/** Makes a single attempt, which may take the whole timeout. */
export async function revert(calls: Calls, request: Range & RevertOptions): Promise<Reverted> {
  const {
    at,
    dryRun,
    unchangedSince,
    force,
    once = calls.settings.once,
    timeout,
    signal,
    ...range
  } = request;
  refuseLostBound(range);
  if (!dryRun) refuseEmptyBounds(range, 'revert');
  const sent = {
    method: 'POST',
    path: '/v1/revert',
    kind: dryRun ? 'read' : 'write',
    single: true,
    body: JSON.stringify({
      ...wirePart(range),
      at,
      dry_run: dryRun,
      unchanged_since: unchangedSince,
      force: force || undefined,
    }),
    shape: {
      restored: 'number',
      deleted: 'number',
      leased: 'number',
      revision: 'number',
    },
    options: calls.begin({ timeout, signal }),
  } as const;
  const { restored, deleted, leased, revision, keys, warning } = await sendRevert(
    !dryRun && once,
    (key) => calls.json<WireReverted>({ ...key, ...sent }),
  );
  const named = keys?.map(({ type, key, key_encoding }) => ({
    type,
    key: keyOf(key, key_encoding),
  }));
  return {
    restored,
    deleted,
    leased,
    revision,
    ...(named && { keys: named }),
    ...(warning && { warning }),
  };
}
