/**
 * Checks that a lock had one holder at a time, and that the fenced register's token never
 * decreased. It replays the history of the lock's keys and of the register in revision order, and
 * compares it with the clients' responses.
 *
 * The key with the lowest create revision is the holder's (src/router/locks/README.md), and that
 * revision is the token. Each write to the register has a unique value that starts with its token
 * (`registerValue`), so a write of unknown outcome can be checked too: if it is in the history, its
 * client must have held the lock.
 */
import type { KeyChange } from '../changes.ts';

/** A client was granted the lock. */
export interface Claim {
  readonly who: string;
  readonly key: string;
  /** The revision of the granting response, at which the client held the lock. */
  readonly revision: number;
  readonly fromMs: number;
  /**
   * When the client released the lock or its lease may have expired, which is one TTL after it sent
   * the last confirmed keep-alive.
   */
  untilMs: number;
}

/** A write is `refused` if the state machine found that its client did not hold the lock. */
export type WriteOutcome = 'done' | 'refused' | 'unknown';

const violationsMax = 20;

export function registerValue(token: number, who: string, n: number): string {
  return `${token}/${who}/${n}`;
}

export class LockChecker {
  readonly violations: string[] = [];
  readonly claims: Claim[] = [];
  /** The number of times that the lock got a new holder. */
  handOvers = 0;
  /** The number of register writes in the history. */
  registerWrites = 0;
  readonly writes = new Map<string, WriteOutcome>();
  private readonly register: string;

  /** All keys other than `register` belong to the lock. */
  constructor(register: string) {
    this.register = register;
  }

  report(violation: string): void {
    if (this.violations.length < violationsMax) this.violations.push(violation);
  }

  claim(claim: Claim): Claim {
    this.claims.push(claim);
    return claim;
  }

  wrote(value: string, outcome: WriteOutcome): void {
    this.writes.set(value, outcome);
  }

  /** Checks the complete history. */
  check(changes: readonly KeyChange[]): void {
    this.replay(changes);
    this.checkClaimTimes();
  }

  private replay(changes: readonly KeyChange[]): void {
    const state = new Map<string, KeyChange>();
    const claims = [...this.claims].sort((a, b) => a.revision - b.revision);
    const found = new Set<string>();
    let newestToken = 0;
    let holder: KeyChange | null = null;
    const checkClaimsBefore = (before: number) => {
      for (let next = claims[0]; next && next.revision < before; next = claims[0]) {
        claims.shift();
        if (next.key !== holder?.key)
          this.report(
            `${next.who} was told that it holds ${next.key} at revision ${next.revision}, where ${holder?.key ?? 'nobody'} does`,
          );
      }
    };
    for (let at = 0; at < changes.length;) {
      const { revision } = changes[at] as KeyChange;
      checkClaimsBefore(revision);
      const before = holder;
      const values: string[] = [];
      for (; changes[at]?.revision === revision; at += 1) {
        const change = changes[at] as KeyChange;
        this.checkSuccession(change, state.get(change.key));
        if (change.value === null) state.delete(change.key);
        else state.set(change.key, change);
        if (change.key === this.register && change.value !== null) values.push(change.value);
      }
      holder = this.holderOf(state);
      if (holder !== null && holder.createRevision !== before?.createRevision) this.handOvers += 1;
      for (const value of values) {
        const token = Number(value.split('/')[0]);
        this.registerWrites += 1;
        // The previous state decides, because a write to the register changes none of the lock's
        // keys.
        if (token !== before?.createRevision)
          this.report(
            `${value} was written at revision ${revision}, where ${before ? `${before.key} held with ${before.createRevision}` : 'nobody held'}`,
          );
        if (token < newestToken)
          this.report(
            `the register went back at revision ${revision}: ${value} after ${newestToken}`,
          );
        newestToken = Math.max(newestToken, token);
        if (found.has(value)) this.report(`${value} was written twice`);
        found.add(value);
        const outcome = this.writes.get(value);
        if (outcome === undefined) this.report(`nobody wrote ${value}`);
        if (outcome === 'refused') this.report(`${value} is there, and was refused`);
      }
    }
    checkClaimsBefore(Number.POSITIVE_INFINITY);
    for (const [value, outcome] of this.writes)
      if (outcome === 'done' && !found.has(value))
        this.report(`${value} was acknowledged and is not there`);
  }

  /** Checks that each version of a key directly follows the previous one. */
  private checkSuccession(change: KeyChange, before: KeyChange | undefined): void {
    const { key, revision, value, version, createRevision } = change;
    const isNext =
      value === null
        ? before !== undefined
        : before === undefined
          ? version === 1 && createRevision === revision
          : version === before.version + 1 && createRevision === before.createRevision;
    if (!isNext)
      this.report(
        `the history of ${key} has a hole: version ${version} at ${revision} after ${before?.version ?? 'none'}`,
      );
  }

  private holderOf(state: ReadonlyMap<string, KeyChange>): KeyChange | null {
    let first: KeyChange | null = null;
    for (const change of state.values()) {
      if (change.key === this.register) continue;
      if (first === null || change.createRevision < first.createRevision) first = change;
    }
    return first;
  }

  /** Checks that no two clients' claims overlap in time, because a lease never expires early. */
  private checkClaimTimes(): void {
    const claims = [...this.claims].sort((a, b) => a.fromMs - b.fromMs);
    let last: Claim | null = null;
    for (const claim of claims) {
      if (last !== null && last.key !== claim.key && claim.fromMs < last.untilMs)
        this.report(
          `${claim.who} was told that it holds at ${Math.round(claim.fromMs)} ms, ` +
            `${Math.round(last.untilMs - claim.fromMs)} ms before the claim of ${last.who} ended`,
        );
      if (last === null || claim.untilMs > last.untilMs) last = claim;
    }
  }

  /** Checks that some client is granted the lock within `withinMs` of each fault. */
  checkProgress(faultsMs: readonly number[], endMs: number, withinMs: number): void {
    const grantTimes = this.claims.map(({ fromMs }) => fromMs).sort((a, b) => a - b);
    let at = 0;
    for (const faultMs of faultsMs) {
      while (at < grantTimes.length && (grantTimes[at] as number) < faultMs) at += 1;
      const nextMs = grantTimes[at] ?? endMs;
      if (nextMs - faultMs > withinMs)
        this.report(`nobody got the lock for ${Math.round(nextMs - faultMs)} ms after a fault`);
    }
  }
}
