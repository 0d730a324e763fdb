/** The registry's health, as one of its members sees it. */
export interface RegistryHealth {
  /** The share of the quota that is in use. Null if it is unknown, or the member does not lead. */
  readonly usedShare: number | null;
  /** The wall time at which the first job is due, or null if there is no job. */
  readonly firstDueMs: number | null;
  /** The registry's own backups fail, or a round is stalled. Members do not know this. */
  readonly isUnsaved?: boolean;
}

/** The nodes that `quorate serve` has not reached for a while. */
export interface NodeOutage {
  readonly down: readonly string[];
  readonly hasQuorum: boolean;
  /** The `webhook-id` and timestamp, if this node has yet to announce this state. */
  readonly alert?: { readonly id: string; readonly atMs: number };
}
