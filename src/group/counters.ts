/**
 * What this isolate's router counts. Plain numbers, so that counting costs nothing on the way of a
 * request. metrics/ reports them.
 */
export const counters = {
  /** Calls to members. */
  attempts: 0,
  /** Answers that named another member, or said that there is no leader. */
  redirects: 0,
  /** Calls that ended without an answer. */
  faults: 0,
  /** Writes whose client was told that the outcome is unknown. */
  unknownOutcomes: 0,
};

const requests = new Map<string, number>();

/** `what` has to be one of a fixed set of names, because it becomes a label. */
export function countRequest(what: string, status: number): void {
  const label = `${what} ${status}`;
  requests.set(label, (requests.get(label) ?? 0) + 1);
}

export function requestCounts(): ReadonlyMap<string, number> {
  return requests;
}
