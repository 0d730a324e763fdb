/**
 * After a conflict, `transaction` and `update` ask the leader for a turn: the leader delays the attempt's first read
 * until the callers ahead have committed (client/transaction/README.md). A turn is only advice. If a server or a gateway
 * ignores the request for one, the call retries as it would have done anyway.
 */

import { type Calls, defaultConcurrency } from '../transport/calls.ts';
import { deadline, type Limits } from '../transport/deadline.ts';
import { pageLocation } from '../transport/failures.ts';
import { createSemaphore } from '../transport/traffic.ts';
import { nowMs, pause } from '../util/time.ts';
import { type TurnOptions, turnHint } from './turn-hint.ts';

/** The leader passes a turn on after one second. An attempt that took nearly as long has probably lost its turn. */
const slowAttemptMs = 900;
/** The leader delays one read for at most this long. */
const waitMsMax = 3_000;
/** A call stops waiting this long before its deadline, or earlier if its attempts are slow. */
const lastAttemptMs = 2_000;
/** Browsers and Workers allow six connections, and the holder's commit needs one of them. */
const waitingReadsMax = 4;
/** If a postponed read returns late, the call rests for up to this many times that delay, within `restMsMax`. */
const restFactor = 10;
const restMsMax = 8_000;

type Read<T> = (options: TurnOptions) => Promise<T>;

/** The turns of one call. */
export class Turns {
  /** The time that this call has spent in line, which says nothing about how long an attempt takes. */
  waitedMs = 0;
  private readonly calls: Calls;
  private readonly limits: Limits;
  private readonly startedMs = nowMs();
  private id: string | undefined;
  /** When the call stops waiting, to make one more attempt. Undefined unless the call wants a turn. */
  private waitUntilMs: number | undefined;
  /** How long the last attempt took, without its time in line. */
  private attemptMs = 0;
  /** The response to the current attempt's first read. Undefined unless that read has asked for a turn. */
  private response: { readonly turn: string | null; readonly atMs: number } | undefined;
  private isCommitting = false;
  /** Whether an attempt has outlasted its turn. Further turns would only delay the others. */
  private isSlow = false;

  constructor(calls: Calls, limits: Limits) {
    this.calls = calls;
    this.limits = limits;
  }

  /** Whether the next attempt asks for a turn. */
  get isWanted(): boolean {
    return this.waitUntilMs !== undefined;
  }

  /** Records a conflict, after an attempt that took `attemptMs`. */
  lose(attemptMs: number): void {
    const { limits } = this;
    this.attemptMs = attemptMs;
    this.response = undefined;
    this.isCommitting = false;
    const quarterMs = (limits[deadline] - this.startedMs) / 4;
    const reserveMs = Math.max(3 * attemptMs, Math.min(lastAttemptMs, quarterMs));
    const mayWait = !this.isSlow && waitingRoomOf(this.calls).seats > 0;
    this.waitUntilMs = mayWait ? limits[deadline] - reserveMs : undefined;
  }

  /** Sends an attempt's first read, until the leader responds with a turn on its first `claims` keys or ranges. */
  async read<T>(claims: number, read: Read<T>): Promise<T> {
    const sinceMs = nowMs();
    const { waitUntilMs = sinceMs } = this;
    if (claims === 0 || sinceMs >= waitUntilMs) return read({});
    const room = waitingRoomOf(this.calls);
    // The seats may be taken by calls that wait for other keys, so a turn that is free needs no seat.
    if (room.enter.isFull()) {
      const result = await this.ask(claims, 0, read);
      if (!this.isPostponed) return result;
    }
    let hasSeat = false;
    const wait = () => {
      hasSeat = true;
      return this.askUntil(waitUntilMs, claims, read);
    };
    try {
      const result = await room.enter({ ...this.limits, [deadline]: waitUntilMs }, wait);
      if (this.response?.turn) this.waitedMs += nowMs() - sinceMs;
      return result;
    } catch (error) {
      if (hasSeat) throw error;
      this.waitedMs += nowMs() - sinceMs;
      return read({});
    }
  }

  /** Returns the options of the attempt's write, which ends its turn. */
  commit(): TurnOptions {
    this.isCommitting = true;
    // Only the caller's own time counts. If the service delays the commit, a turn is needed all the more.
    const { response } = this;
    if (response?.turn === 'held' && nowMs() - response.atMs > slowAttemptMs) this.isSlow = true;
    // A gateway may have dropped the header that reported the turn.
    return response ? { [turnHint]: { preferences: [this.name] } } : {};
  }

  /** Ends a turn that no write has ended. Await it, because a Worker drops work after its response. */
  async giveUp(): Promise<void> {
    if (this.response?.turn !== 'held' || this.isCommitting) return;
    const options = { ...this.limits, ...this.commit(), timeout: '1s' } as const;
    const request = { method: 'POST', path: '/v1/txn', kind: 'read', body: '{}' } as const;
    // The turn ends after a second anyway.
    await this.calls.json({ ...request, shape: {}, single: true, options }).catch(() => {});
  }

  private get isPostponed(): boolean {
    return this.response?.turn === 'later';
  }

  private get name(): string {
    this.id ??= crypto.getRandomValues(new Uint8Array(8)).toHex();
    return `turn=${this.id}`;
  }

  private async askUntil<T>(untilMs: number, claims: number, read: Read<T>): Promise<T> {
    for (;;) {
      const waitMs = Math.min(waitMsMax, untilMs - nowMs());
      const dueMs = nowMs() + waitMs;
      const result = await this.ask(claims, waitMs, read);
      if (!this.isPostponed || nowMs() + 1 >= untilMs) return result;
      // A late response shows that the service is busy. The call keeps its place, which depends only on its age.
      const restMs = Math.min(restMsMax, restFactor * (nowMs() - dueMs), (untilMs - nowMs()) / 2);
      await pause(Math.random() * restMs, this.limits.signal);
    }
  }

  private ask<T>(claims: number, waitMs: number, read: Read<T>): Promise<T> {
    const whole = (ms: number) => Math.max(0, Math.floor(ms));
    const preferences = [
      this.name,
      `turn-claims=${claims}`,
      `turn-wait-ms=${whole(waitMs)}`,
      `turn-age-ms=${whole(nowMs() - this.startedMs)}`,
      `turn-attempt-ms=${whole(this.attemptMs)}`,
    ];
    const onResponse = (turn: string | null) => {
      this.response = { turn, atMs: nowMs() };
    };
    this.response = undefined;
    return read({ [turnHint]: { preferences, onResponse } });
  }
}

/** Limits the reads that wait at the leader, so that they leave permits and connections for the commits. */
interface WaitingRoom {
  readonly seats: number;
  readonly enter: ReturnType<typeof createSemaphore>;
}

const waitingRooms = new WeakMap<object, WaitingRoom>();

function waitingRoomOf(calls: Calls): WaitingRoom {
  const { concurrency = defaultConcurrency } = calls.settings;
  const seats = Math.min(waitingReadsMax, Math.floor(concurrency / 2));
  // All clients of a page share its connections.
  const owner = pageLocation() && seats === waitingReadsMax ? globalThis : calls;
  return waitingRooms.getOrInsertComputed(owner, () => ({
    seats,
    enter: createSemaphore(seats, Number.POSITIVE_INFINITY, () => {}),
  }));
}
