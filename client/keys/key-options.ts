/** The options of the methods in keys.ts, and their rules. */

import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import { type ReadOptions, readRules } from '../transport/query.ts';
import type { CallOptions } from '../transport/request.ts';
import type { Duration } from '../util/time.ts';
import { type Increment, incrementRules } from './counter.ts';
import type { MaybeTyped } from './schema.ts';

export type GetManyOptions = Pick<ReadOptions, 'revision' | 'timeout' | 'signal'>;

export interface WriteOptions extends CallOptions {
  /**
   * Writes only if the key has this revision, and throws `Conflict` otherwise. Use 0 to require
   * that the key does not exist.
   */
  readonly ifRevision?: number | undefined;
  /**
   * Sends an idempotency key, so that the write is applied once however often it is sent. Default: the client's
   * `once`, which is true. `ifRevision` implies this. Pass a string to use your own key. Your key is remembered for 24
   * hours, unless callers choose 65,536 newer ones or a write needs its space, and always for 90 seconds.
   */
  readonly once?: boolean | string | undefined;
}

export interface PutOptions extends WriteOptions {
  /** The key expires after this time, unless it is written again. */
  readonly ttl?: Duration | undefined;
  /**
   * Attaches the key to a lease. The key is deleted when the lease expires or is revoked. With `keep`, the key keeps
   * its current lease or TTL, and the put throws `key-not-found` if the key is missing or has expired.
   */
  readonly lease?: string | { readonly id: string } | undefined;
}

export interface IncrementOptions extends Increment, Omit<WriteOptions, 'ifRevision'> {}

export interface UpdateOptions extends CallOptions {
  /** How the value is stored. Default: `json`. */
  readonly as?: 'json' | 'text' | undefined;
  /** Gives the key a new TTL, or removes it with `null`. By default, the key keeps its lease. */
  readonly ttl?: Duration | null | undefined;
}

/** For a write that has no single key whose revision it could compare. */
const keylessRules = { once: rule.once, ...rule.call };

const writeRules = { ifRevision: rule.ifRevision, ...keylessRules } satisfies Rules<WriteOptions>;

/** The table of each method, by its name. */
export const keyRules = {
  get: { schema: rule.schema, ...readRules } satisfies Rules<ReadOptions & MaybeTyped>,
  getMany: { schema: rule.schema, revision: rule.printable, ...rule.call } satisfies Rules<
    GetManyOptions & MaybeTyped
  >,
  count: readRules,
  put: {
    ttl: rule.duration,
    lease: rule.lease,
    schema: rule.schema,
    ...writeRules,
  } satisfies Rules<PutOptions & MaybeTyped>,
  touch: { ttl: rule.duration, ...writeRules } satisfies Rules<Omit<PutOptions, 'lease'>>,
  increment: { ...incrementRules, ...keylessRules } satisfies Rules<IncrementOptions>,
  delete: writeRules,
  update: {
    schema: rule.schema,
    as: rule.printable,
    ttl: rule.nullable(rule.duration),
    ...rule.call,
  } satisfies Rules<UpdateOptions & MaybeTyped>,
  txn: keylessRules satisfies Rules<Omit<WriteOptions, 'ifRevision'>>,
};
