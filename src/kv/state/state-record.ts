/** A row of kv_record, and the order of such rows. records.ts lists the kinds that are part of the replicated state. */

/** Members may differ in their rows of these kinds. Listings of the other records begin after kind -1, and never see them. */
export const localKinds = {
  /** fixed-leases.ts */
  leasePage: -2,
  /** responses.ts */
  chosenKeyNote: -3,
  /** paged-records.ts */
  callPage: -4,
} as const;

/** A page begins after the row with this kind, name and log index. */
export interface RecordPosition {
  readonly kind: number;
  readonly name: string;
  readonly since: number;
}

export interface StateRecord extends RecordPosition {
  readonly data: Uint8Array;
}

/** Compares code points, as SQLite does. JavaScript's `<` would put those above U+FFFF before U+E000. */
export function compareNames(a: string, b: string): number {
  const length = Math.min(a.length, b.length);
  for (let at = 0; at < length; at += 1)
    if (a.charCodeAt(at) !== b.charCodeAt(at))
      return (a.codePointAt(at) as number) - (b.codePointAt(at) as number);
  return a.length - b.length;
}

export function comparePositions(a: RecordPosition, b: RecordPosition): number {
  return a.kind - b.kind || compareNames(a.name, b.name) || a.since - b.since;
}
