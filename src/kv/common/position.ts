/**
 * Positions in the history: a revision, and the write inside it. Tables have both in one integer
 * key, because SQLite searches such a table by the number alone. In a table WITHOUT ROWID with two
 * key columns, SQLite reads each record that it compares to its end, large values included.
 */

export interface Position {
  readonly rev: number;
  readonly sub: number;
}

/**
 * An entry makes fewer changes than this allows (maxChangesPerEntry). 46 bits are left for
 * revisions: 2,000 years at 1,000 a second.
 */
const subBits = 17;
const lastSub = 2 ** subBits - 1;
export const maxRevision = 2 ** (63 - subBits) - 1;

/** Before the first row. */
export const beginning: Position = { rev: 0, sub: 0 };

/** The first row of that revision. */
export function startOf(rev: number): Position {
  return { rev, sub: 0 };
}

/** After every row of that revision. */
export function endOf(rev: number): Position {
  return { rev, sub: lastSub };
}

/** The one integer, which a number could not always hold. */
export function integerOf({ rev, sub }: Position): bigint {
  return (BigInt(rev) << BigInt(subBits)) + BigInt(sub);
}

export function positionIn(integer: bigint): Position {
  return { rev: Number(integer >> BigInt(subBits)), sub: Number(integer & BigInt(lastSub)) };
}

/**
 * SQL that makes one integer of the two. It also works for bound parameters, which arrive as reals.
 */
export function positionOf(rev: string, sub: string): string {
  return `((${rev} << ${subBits}) + CAST(${sub} AS INTEGER))`;
}

/** SQL for the two parts of such an integer. */
export function partsOf(position: string): string {
  return `${position} >> ${subBits}, ${position} & ${lastSub}`;
}

/** Computed columns with the two parts; they take no space. */
export const positionColumns = `rev INTEGER AS (position >> ${subBits}) VIRTUAL,
    sub INTEGER AS (position & ${lastSub}) VIRTUAL`;
