/**
 * The tenant's scheduled calls (src/node-do/scheduled/README.md). They are records, so snapshots, backups and hashes
 * cover them, and no operation on keys reaches them.
 *
 * | Kind | Name | Data |
 * |---|---|---|
 * | `call` | `FUNCTION ID` | ScheduledCall |
 * | `dueCall` | `t` or `p`, then `FUNCTION TIME ID` | ScheduledCall with only the revision |
 * | `failedCall` | `FUNCTION ID` | The same |
 * | `callRun` | `FUNCTION ID` | CallRun |
 * | `callHome` | Empty | CallHome |
 *
 * Each function has its own queue in `dueCall`, so a backlog of one function hides no call of another.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import {
  type CallHome,
  CallHomeSchema,
  type CallProgress,
  type CallRun,
  CallRunSchema,
  type ScheduledCall,
  ScheduledCallSchema,
} from '../../common/gen/schedule_pb.js';
import { tryDecode } from '../../common/protocol/encoding/try-decode.ts';
import { scheduleRulesVersion } from '../common/rules-versions.ts';
import type { Progress } from '../storage/schema.ts';
import { type Kind, kinds, type Records } from './records.ts';
import type { StateRecord } from './state-record.ts';

/** Identifies a call. */
export interface CallId {
  readonly function: string;
  readonly id: string;
}

export type Call = ScheduledCall & { readonly progress: CallProgress };

export interface FoundCall {
  readonly call: Call;
  /** Changes whenever the call does, or a run of it begins. */
  readonly version: number;
  readonly isRunning: boolean;
}

/** An entry of a function's queue. */
export interface DueCall extends CallId {
  /** The name of the entry's record. */
  readonly entry: string;
  readonly isTask: boolean;
  readonly dueMs: number;
}

export type Run = CallRun & CallId & { readonly since: number };

const timeDigits = 16;
const noName = '';
/** SQLite's value for a query without a limit. */
const unlimited = -1;
const noQueues: readonly DueCall[] = [];
const noRuns: ReadonlyMap<string, Run> = new Map();

export const nameOf = (call: CallId) => `${call.function} ${call.id}`;

/** A function's name has no space, and this is the next character. */
export const afterAllOf = (prefix: string) => `${prefix}!`;

export function callIdIn(name: string): CallId {
  const [first = '', ...rest] = name.split(' ');
  return { function: first, id: rest.join(' ') };
}

const queueOf = (name: string, isTask: boolean) => `${isTask ? 't' : 'p'}${name}`;

/** Returns the name of the call's entry in its queue, or null if it is set aside. */
export function entryOf(id: CallId, { isTask, progress }: Call): string | null {
  const time = String(progress.dueMs).padStart(timeDigits, '0');
  return progress.dueMs > 0 ? `${queueOf(id.function, isTask)} ${time} ${id.id}` : null;
}

function dueCallIn({ name: entry }: StateRecord): DueCall {
  const [queue = '', time = '', ...id] = entry.split(' ');
  const dueMs = /^\d{16}$/.test(time) ? Number(time) : 0;
  return { entry, function: queue.slice(1), id: id.join(' '), isTask: queue[0] === 't', dueMs };
}

function runIn({ name, since, data }: StateRecord): Run {
  return { ...(tryDecode(CallRunSchema, data) ?? create(CallRunSchema)), ...callIdIn(name), since };
}

/** Whether the record belongs to a call that was scheduled after this revision. */
export function isScheduledAfter({ kind, data }: StateRecord, revision: number): boolean {
  if (kind !== kinds.call && kind !== kinds.dueCall && kind !== kinds.failedCall) return false;
  return (tryDecode(ScheduledCallSchema, data)?.revision ?? 0) > revision;
}

export class Calls {
  private readonly records: Records;
  private readonly progress: Progress;
  /** The member asks the same questions after every turn. */
  private readonly caches = new Map<Kind, { changes: number; answers: Map<string, unknown> }>();

  constructor(records: Records, progress: Progress) {
    this.records = records;
    this.progress = progress;
  }

  /** Null if the tenant has never scheduled a call. Under older rules, that takes no query. */
  get home(): CallHome | null {
    if (this.progress.rulesVersion < scheduleRulesVersion) return null;
    return this.cached(kinds.callHome, 'home', () => {
      const data = this.records.get(kinds.callHome, noName);
      return data && (tryDecode(CallHomeSchema, data) ?? create(CallHomeSchema));
    });
  }

  /** False if the tenant's first call has followed the last change of its settings, such as its opening. */
  get predateSettings(): boolean {
    const sinceOf = (kind: Kind) => this.records.find(kind, noName)?.since ?? 0;
    return sinceOf(kinds.callHome) < sinceOf(kinds.settings);
  }

  get isEmpty(): boolean {
    return !this.has(kinds.call);
  }

  get hasFailed(): boolean {
    return this.has(kinds.failedCall);
  }

  /** The runs that have begun and not ended, by `nameOf`. */
  get runs(): ReadonlyMap<string, Run> {
    if (!this.home) return noRuns;
    return this.cached(kinds.callRun, 'all', () => {
      const records = this.records.from(kinds.callRun, noName, unlimited);
      return new Map(records.map((record) => [record.name, runIn(record)]));
    });
  }

  runOf(id: CallId): Run | null {
    const record = this.records.find(kinds.callRun, nameOf(id));
    return record && runIn(record);
  }

  /** The first entry of each function's queue. */
  get heads(): readonly DueCall[] {
    if (!this.home) return noQueues;
    return this.cached(kinds.dueCall, 'heads', () => {
      const heads: DueCall[] = [];
      for (let from = noName; ;) {
        const [record] = this.records.from(kinds.dueCall, from, 1);
        if (!record) return heads;
        heads.push(dueCallIn(record));
        from = afterAllOf(record.name.split(' ')[0] as string);
      }
    });
  }

  /** The first `count` entries of the queue that begins with `head`. */
  queue(head: DueCall, count: number): readonly DueCall[] {
    return this.cached(kinds.dueCall, `${count} ${head.entry}`, () =>
      this.records
        .from(kinds.dueCall, head.entry, count)
        .map(dueCallIn)
        .filter((due) => due.function === head.function && due.isTask === head.isTask),
    );
  }

  find(id: CallId): FoundCall | null {
    const stored = this.stored(id);
    if (!stored) return null;
    const { call, since } = stored;
    const run = this.runOf(id);
    const isRunning = run?.key === call.key;
    return { call, version: Math.max(since, isRunning ? run.since : 0), isRunning };
  }

  /** A record that cannot be decoded counts as missing. Only a snapshot that Quorate has not written can have one. */
  private stored(id: CallId): { call: Call; since: number } | null {
    const record = this.records.find(kinds.call, nameOf(id));
    const call = record && tryDecode(ScheduledCallSchema, record.data);
    return record && call?.progress ? { call: call as Call, since: record.since } : null;
  }

  /** The names of up to `count` calls, from this name on. */
  names(from: string, count: number, onlyFailed: boolean): string[] {
    const kind = onlyFailed ? kinds.failedCall : kinds.call;
    return this.records.from(kind, from, count).map(({ name }) => name);
  }

  /** Replaces the call, or deletes it for null. `index` is the log index of the entry that is being applied. */
  set(id: CallId, call: Call | null, index: number): void {
    const { records } = this;
    const name = nameOf(id);
    const before = this.stored(id)?.call;
    const oldEntry = before && entryOf(id, before);
    if (oldEntry) this.dropEntry(oldEntry, index);
    if (before?.progress.failedAtMs) records.delete(kinds.failedCall, name, index);
    if (!call) {
      records.delete(kinds.call, name, index);
      return;
    }
    records.put(kinds.call, name, toBinary(ScheduledCallSchema, call), index);
    const { revision } = call;
    const stub = toBinary(ScheduledCallSchema, create(ScheduledCallSchema, { revision }));
    const entry = entryOf(id, call);
    if (entry) records.put(kinds.dueCall, entry, stub, index);
    if (call.progress.failedAtMs) records.put(kinds.failedCall, name, stub, index);
  }

  dropEntry(entry: string, index: number): void {
    this.records.delete(kinds.dueCall, entry, index);
  }

  setRun(id: CallId, run: CallRun | null, index: number): void {
    if (run) this.records.put(kinds.callRun, nameOf(id), toBinary(CallRunSchema, run), index);
    else this.records.delete(kinds.callRun, nameOf(id), index);
  }

  setHome(home: CallHome, index: number): void {
    if (this.home?.tenant === home.tenant && this.home.deployment === home.deployment) return;
    this.records.put(kinds.callHome, noName, toBinary(CallHomeSchema, home), index);
  }

  private has(kind: Kind): boolean {
    return (
      !!this.home && this.cached(kind, 'any', () => this.records.from(kind, noName, 1).length > 0)
    );
  }

  /** Remembers an answer until a record of this kind changes. */
  private cached<T>(kind: Kind, question: string, read: () => T): T {
    const changes = this.records.changeCountOf(kind);
    let cache = this.caches.get(kind);
    if (cache?.changes !== changes) {
      cache = { changes, answers: new Map() };
      this.caches.set(kind, cache);
    }
    return cache.answers.getOrInsertComputed(question, () => read()) as T;
  }
}
