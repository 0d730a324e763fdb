/**
 * Checks each watch's events against the service's final history: every event for the watch's keys
 * arrives once, in order and in whole revisions, with previous values if they were requested, and
 * no progress notification is ahead of the events.
 *
 * Unlike the checker in the parent directory, it assumes nothing about the load, so watches may
 * have any ranges and filters.
 */
import type { Event, KeyValue } from '../../../../src/common/gen/mvcc_pb.js';
import { Event_EventType } from '../../../../src/common/gen/mvcc_pb.js';
import type { KeyChange } from '../../changes.ts';

export interface WatchScope {
  readonly key: string;
  /**
   * The exclusive end of the range. Null means a single key, and "\0" means all keys from `key` on.
   */
  readonly end: string | null;
  readonly prevKv: boolean;
  readonly noPut: boolean;
  readonly noDelete: boolean;
  /** Whether large messages may be fragmented. */
  readonly fragment: boolean;
}

/** An event's revision, and a description of all its other fields. */
interface DescribedEvent {
  readonly revision: number;
  readonly what: string;
}

const violationsMax = 20;
const valueLengthMax = 32;

export class Violations {
  readonly all: string[] = [];

  report(what: string): void {
    if (this.all.length < violationsMax) this.all.push(what);
  }
}

/** Interns the descriptions of events, so that many watches share one string. */
export class EventDescriptions {
  private readonly known = new Map<string, string>();

  ofEvent({ type, kv, prevKv }: Event): string {
    if (!kv) return 'an event without a key';
    const what = type === Event_EventType.DELETE ? gone(text(kv.key)) : put(changeOf(kv));
    return this.intern(prevKv ? what + before(changeOf(prevKv)) : what);
  }

  ofChange(change: KeyChange, previous: KeyChange | null): string {
    const what = change.value === null ? gone(change.key) : put(change);
    return this.intern(previous ? what + before(previous) : what);
  }

  private intern(what: string): string {
    const known = this.known.get(what);
    if (known !== undefined) return known;
    this.known.set(what, what);
    return what;
  }
}

const text = (bytes: Uint8Array) => Buffer.from(bytes).toString('latin1');

function changeOf({ key, value, createRevision, version, modRevision }: KeyValue): KeyChange {
  return {
    key: text(key),
    value: text(value),
    createRevision: Number(createRevision),
    version: Number(version),
    revision: Number(modRevision),
  };
}

const short = (value: string | null) =>
  value !== null && value.length > valueLengthMax
    ? `${value.slice(0, valueLengthMax)}… (${value.length})`
    : value;
const gone = (key: string) => `${key} deleted`;
const put = ({ key, value, createRevision, version }: KeyChange) =>
  `${key} = ${short(value)} created ${createRevision} version ${version}`;
const before = ({ value, createRevision, version, revision }: KeyChange) =>
  `, before: ${short(value)} of ${revision} created ${createRevision} version ${version}`;

export class ChangeHistory {
  private readonly changes: readonly KeyChange[];
  /** The descriptions of the changes. The next field also has their previous values. */
  private readonly plain: readonly string[];
  private readonly withBefore: readonly string[];

  /** `changes` must go back to the first revision of their keys. */
  constructor(changes: readonly KeyChange[], descriptions: EventDescriptions) {
    this.changes = changes;
    const state = new Map<string, KeyChange>();
    this.plain = changes.map((change) => descriptions.ofChange(change, null));
    this.withBefore = changes.map((change) => {
      const previous = state.get(change.key) ?? null;
      if (change.value === null) state.delete(change.key);
      else state.set(change.key, change);
      return descriptions.ofChange(change, previous);
    });
  }

  /** Returns the events that a watch with this scope must receive from this revision on. */
  of({ key, end, prevKv, noPut, noDelete }: WatchScope, from: number): DescribedEvent[] {
    const descriptions = prevKv ? this.withBefore : this.plain;
    const events: DescribedEvent[] = [];
    for (const [at, change] of this.changes.entries()) {
      if (change.revision < from || (change.value === null ? noDelete : noPut)) continue;
      const isInRange =
        end === null ? change.key === key : change.key >= key && (end === '\0' || change.key < end);
      if (isInRange) events.push({ revision: change.revision, what: descriptions[at] as string });
    }
    return events;
  }
}

/** Records and checks the events of one watch. */
export class ScopedWatchChecker {
  readonly name: string;
  readonly scope: WatchScope;
  readonly received: DescribedEvent[] = [];
  private readonly violations: Violations;
  private readonly descriptions: EventDescriptions;
  private from: number | null;
  /**
   * The watch is complete up to this revision, according to its events or progress notifications.
   */
  private through: number;

  /** `from` is the start revision. If it is null, the watch starts after its creation. */
  constructor(
    name: string,
    scope: WatchScope,
    from: number | null,
    {
      violations,
      descriptions,
    }: { readonly violations: Violations; readonly descriptions: EventDescriptions },
  ) {
    this.name = name;
    this.scope = scope;
    this.violations = violations;
    this.descriptions = descriptions;
    this.from = from;
    this.through = (from ?? 1) - 1;
  }

  /** The revision at which to resume, or null to start at the current revision. */
  get next(): number | null {
    return this.from === null ? null : this.through + 1;
  }

  created(revision: number): void {
    if (this.from !== null) return;
    this.from = revision + 1;
    this.through = revision;
  }

  /** Records one message, or all of its fragments. `revision` is from the header. */
  receive(revision: number, events: readonly Event[]): void {
    let last = this.through;
    for (const event of events) {
      const at = Number(event.kv?.modRevision ?? 0n);
      const what = this.descriptions.ofEvent(event);
      if (at <= this.through) this.report(`${what} of ${at} after all up to ${this.through}`);
      else if (at < last) this.report(`${what} of ${at} after ${last}`);
      if (at > revision) this.report(`${what} of ${at} under a header of ${revision}`);
      last = Math.max(last, at);
      this.received.push({ revision: at, what });
    }
    this.through = last;
  }

  /** Records a progress notification, after which all events must be newer. */
  progress(revision: number): void {
    this.through = Math.max(this.through, revision);
  }

  /** Returns all events that the watch must receive. */
  due(history: ChangeHistory): DescribedEvent[] {
    return history.of(this.scope, this.from ?? 0);
  }

  /** Compares the received events with the expected ones, once no more can arrive. */
  end(due: readonly DescribedEvent[]): void {
    const length = Math.max(due.length, this.received.length);
    for (let at = 0; at < length; at += 1) {
      const [actual, expected] = [this.received[at], due[at]];
      if (actual?.revision === expected?.revision && actual?.what === expected?.what) continue;
      this.report(
        `event ${at + 1} of ${due.length} is ${descriptions(actual)}, not ${descriptions(expected)}`,
      );
      return;
    }
  }

  report(what: string): void {
    this.violations.report(`${this.name}: ${what}`);
  }
}

const descriptions = (told: DescribedEvent | undefined) =>
  told ? `${told.revision} ${told.what}` : 'none';
