/** Splits a set of changes into steps that each fit in one transaction. */

import type { Operation } from '../../../../client/index.ts';
import { nameToBytes } from '../../../core/names.ts';
import type { Item } from '../state/wire.ts';

export interface Mutation {
  readonly name: string;
  /** The key as it was read, with its value. Null if it did not exist. */
  readonly before: Item | null;
  /** The new value, or null to delete the key. */
  readonly after: Uint8Array | null;
  /** The lease to attach, or null for none. By default, an existing key keeps its lease. */
  readonly lease?: string | null;
  /** The new metadata, or null for none. By default, an existing key keeps its metadata. */
  readonly metadata?: unknown;
  /** The change of the key that holds the metadata, which is written in the same transaction. */
  readonly companion?: Mutation;
  /** Present on both halves of a key's move: the put at its new name, and the deletion. */
  readonly move?: {
    /** The key's old name. */
    readonly from: string;
    /** Identifies the changes that lose a value unless all or none of them are written. */
    readonly chain: string;
  };
  /** The revision of an outdated companion key, which is overwritten as if it did not exist. */
  readonly replaces?: number;
  /** The deadline of the new value. Once it has passed, the change is skipped. */
  readonly expiresAtMs?: number | undefined;
  /** Present if the change also sets or removes the key's expiry or metadata. */
  readonly attributes?: {
    /** Describes them in the preview. */
    readonly note: string;
    /** Each returns up to two operations, which replace the plain put or delete. */
    readonly write: (nowMs: number) => Operation[];
    readonly undo: (nowMs: number) => Operation[];
  };
}

export interface Changes {
  readonly mutations: readonly Mutation[];
  /** Whether the deleted keys are written under other names. */
  readonly isMove?: boolean;
}

/**
 * The most changes in a transaction that the client library retries by itself when a response is
 * lost.
 */
export const smallMax = 128;
/** A transaction may have 4,096 operations and comparisons in total, and a change takes one of each. */
const largeMax = 2_000;
/** Base64 makes a request a third larger, and the request limit is 1.5 MiB. */
const bytesMax = 1_100_000;
/** The overhead of one change in a request, in addition to its key and value. */
const frameBytes = 150;

export function stepsOf({ mutations, isMove = false }: Changes): Mutation[][] {
  // Large transactions use etcd's API, whose puts have no TTL.
  const keysMax = mutations.some(({ attributes }) => attributes) ? smallMax / 2 : largeMax;
  const steps = splitIntoSteps(mutations, keysMax);
  if (steps.length <= 1 || !isMove) return steps;
  // Puts come first, so an interrupted move leaves each key under its old name, its new name, or
  // both.
  return splitIntoSteps(
    mutations.toSorted((a, b) => Number(!a.after) - Number(!b.after)),
    keysMax,
  );
}

/** Returns the revision that the key must still have, or 0 if it must not exist. */
export const expectedRevision = ({ before, replaces = 0 }: Mutation): number =>
  before?.revision ?? replaces;

/** Returns the lease that the key has after the change. */
export const leaseAfter = ({ before, lease = before?.lease ?? null }: Mutation) => lease;

export const partsOf = (mutation: Mutation): Mutation[] =>
  mutation.companion ? [mutation, mutation.companion] : [mutation];

const requestBytesOf = ({ name, after }: Mutation): number =>
  (after?.length ?? 0) + 2 * nameToBytes(name).length + frameBytes;

function splitIntoSteps(mutations: readonly Mutation[], keysMax: number): Mutation[][] {
  const steps: Mutation[][] = [];
  let [keys, bytes] = [0, 0];
  for (const mutation of mutations) {
    const parts = partsOf(mutation);
    const size = parts.reduce((sum, part) => sum + requestBytesOf(part), 0);
    if (steps.length === 0 || keys + parts.length > keysMax || bytes + size > bytesMax) {
      steps.push([]);
      [keys, bytes] = [0, 0];
    }
    steps.at(-1)?.push(mutation);
    keys += parts.length;
    bytes += size;
  }
  return steps;
}
