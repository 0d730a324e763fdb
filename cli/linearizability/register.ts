/**
 * The sequential model of the linearizability checker: one key with etcd's semantics, and the
 * effect of an operation on it.
 */
import type { Compare, Operation, Version } from './history.ts';

/** Stands for the revision of a write of unknown outcome, if no operation names that revision. */
export const hidden = -1;

export interface Register {
  /** Null if the key is absent. */
  readonly value: string | null;
  /** Zero if the key is absent. */
  readonly modRevision: number;
  /** The newest revision that is known to have passed; later writes have higher ones. */
  readonly floor: number;
}

export const absent: Register = { value: null, modRevision: 0, floor: 0 };

export type KeyStep =
  | { readonly kind: 'put'; readonly value: string }
  /** `deleted` is null if the client received no response. */
  | { readonly kind: 'delete'; readonly deleted: boolean | null }
  | { readonly kind: 'get'; readonly found: Version | null };

/** One way in which an operation may have happened. */
export interface Attempt {
  readonly compares: readonly Compare[];
  /** Whether all compares held, or null if the compares of other keys decide that. */
  readonly held: boolean | null;
  readonly steps: readonly KeyStep[];
  /** The revision of the operation's write, if it writes. */
  readonly revision: number;
}

/** An operation as seen from one key. */
export interface Entry {
  readonly operation: Operation;
  readonly attempts: readonly Attempt[];
}

/**
 * Returns the register afterwards, or null if the operation could not have produced its response.
 */
export function applyAttempt(attempt: Attempt, before: Register): Register | null {
  if (attempt.held !== null) {
    const held = attempt.compares.every((compare) => holds(compare, before));
    if (held !== attempt.held) return null;
  }
  let register: Register | null = before;
  for (const step of attempt.steps) {
    register = applyStep(step, attempt.revision, register, before.floor);
    if (register === null) return null;
  }
  return register;
}

function applyStep(
  step: KeyStep,
  revision: number,
  register: Register,
  floorBefore: number,
): Register | null {
  switch (step.kind) {
    case 'get': {
      const { found } = step;
      if (found === null) return register.value === null ? register : null;
      const isSame = register.value === found.value && register.modRevision === found.modRevision;
      return isSame ? register : null;
    }
    case 'delete':
      if (step.deleted !== null && step.deleted !== (register.value !== null)) return null;
      if (register.value === null) return register;
      return written(null, 0, revision, floorBefore);
    case 'put':
      return written(step.value, revision, revision, floorBefore);
  }
}

function written(
  value: string | null,
  modRevision: number,
  revision: number,
  floor: number,
): Register | null {
  if (revision === hidden) return { value, modRevision, floor };
  return revision > floor ? { value, modRevision, floor: revision } : null;
}

/** As in etcd, every comparison with an absent key's value fails, even !=. */
function holds({ target, relation, operand }: Compare, register: Register): boolean {
  if (target === 'value' && register.value === null) return false;
  const actual = target === 'value' ? register.value : register.modRevision;
  return (actual === operand) === (relation === '=');
}
