/**
 * The watches of one client. Each watch tracks the next revision that its reader has not received.
 * When the connection moves to another member, each watch resumes from there, so the reader sees no
 * gap and no duplicate.
 *
 * The buffer for a slow reader is limited. Beyond the limit the socket is closed, and reopened when
 * the reader has caught up. With `endOnOverflow` the session ends instead, with an `overflow`
 * message. If no member has served a session for minutes, it ends without a message.
 */
import { create } from '@bufbuild/protobuf';
import {
  type WatchAsk,
  type WatchCanceled,
  WatchCreateSchema,
  type WatchEvents,
  type WatchTell,
} from '../common/gen/watch_pb.js';
import { Account } from '../common/memory/account.ts';
import { isEtcdErrorName } from '../common/protocol/errors.ts';
import { maxReplyBytes } from '../common/protocol/limits.ts';
import { decodeEvents } from './large-events.ts';
import type { WatchHeader, WatchMessage, WatchSpec } from './message.ts';
import { MessageQueue } from './queue.ts';
import { Watch } from './watch.ts';

/** A session's connection to a member, which fails over to other members. */
export interface Connection {
  /** Does nothing if the session is connected, or will be. */
  open(): void;
  /**
   * Sends nothing while no member is connected. The session resends its requests after it
   * reconnects.
   */
  send(request: WatchAsk['ask']): void;
  /** Disconnects from the current member. `open` connects again. */
  leave(): void;
  close(): void;
}

/** The callbacks through which a connection notifies its session. */
export interface ConnectionListener<Received = WatchTell> {
  /** A member is connected, and has no state for this session yet. */
  opened(): void;
  received(message: Received): void;
  /** The connection to the member was lost, with all requests in flight. */
  lost(): void;
  /** The connection has failed permanently and will not reconnect. */
  failed(reason: 'noLeader' | 'unserved'): void;
}

export interface SessionOptions {
  /** The session ends with `noLeader` when the group has no leader. */
  readonly requireLeader?: boolean;
  /** Ends the session with `overflow` instead of resuming when the reader has caught up. */
  readonly endOnOverflow?: boolean;
  readonly queueBytesMax?: number;
}

/**
 * Limits of one session. etcd has none, but here a member serves many clients with little memory.
 */
const watchesMax = 10_000;
const keyBytesMax = 4 * 1024 * 1024;
/** How much is buffered for a slow reader. A single message may be larger. */
const queueBytesDefault = 4 * 1024 * 1024;
/** As in etcd, one message has at most this many revisions of the history. */
const messageRevisionsMax = 1_000;
/**
 * The size limit of one message of historical events under memory pressure. A single revision may
 * exceed it.
 */
const messageBytesMax = 256 * 1024;
type Keys = Pick<WatchSpec, 'key' | 'rangeEnd'>;

export class ResumableWatches {
  private readonly options: SessionOptions;
  private readonly queueBytesMax: number;
  private readonly watches = new Map<number, Watch>();
  private keyBytes = 0;
  private readonly tokens = new Set<number>();
  private progressWanted = false;
  /**
   * Progress was requested again while a request was in flight, whose reply may report too old a
   * revision.
   */
  private progressAgain = false;
  private readonly connection: Connection;
  /** The requests that were made before the first socket opened, in order. Null from then on. */
  private outbox: WatchAsk['ask'][] | null = [];
  /** The queue was full. There is no socket until the reader has emptied it. */
  private paused = false;
  private ended = false;
  private readonly queue: MessageQueue;
  private readonly buffered = new Account('watchQueues', this);
  /**
   * Slots of watches that need their next page of history. Pages are requested for one watch at a
   * time.
   */
  private readonly awaitingPage = new Set<number>();
  private fetchingSlot: number | null = null;
  private clusterId = 0n;
  private memberId = 0n;
  private term = 0n;
  private revision = 0n;

  constructor(connect: (listener: ConnectionListener) => Connection, options: SessionOptions) {
    this.options = options;
    this.queueBytesMax = options.queueBytesMax ?? queueBytesDefault;
    this.queue = new MessageQueue(this.queueBytesMax);
    this.connection = connect({
      opened: () => this.resumeAll(),
      received: (message) => this.receive(message),
      lost: () => {
        this.resetSocketState();
        this.connect();
      },
      failed: (reason) => {
        if (reason === 'noLeader') this.endWith({ type: 'noLeader' });
        else this.end();
      },
    });
    this.connect();
  }

  /** How many watches are open. */
  get size(): number {
    return this.watches.size;
  }

  /** Whether one more watch is within the limits. */
  hasRoomFor(keys: Keys): boolean {
    return this.watches.size < watchesMax && this.keyBytes + keyBytesOf(keys) <= keyBytesMax;
  }

  /** Starts a watch in `slot`, which must be free. The reader then gets `created`. */
  watch(slot: number, spec: WatchSpec): void {
    if (this.watches.has(slot)) throw new Error(`slot ${slot} is already in use`);
    const watch = new Watch(slot, spec, this.buffered);
    this.watches.set(slot, watch);
    this.keyBytes += keyBytesOf(spec);
    this.sendCreate(watch);
    this.connect();
  }

  /** Cancels a watch. The reader then gets `canceled`, unless the watch has already ended. */
  cancel(slot: number): void {
    const watch = this.watches.get(slot);
    if (!watch || watch.canceling) return;
    watch.canceling = true;
    this.send({ case: 'cancel', value: slot });
  }

  /**
   * Requests a `progress` message, which the reader gets once all watches have caught up. Only one
   * request is in flight at a time. All calls that arrive meanwhile share one more request.
   */
  progress(): void {
    this.progressAgain = this.progressWanted;
    if (this.progressWanted) return;
    this.progressWanted = true;
    this.send({ case: 'progress', value: true });
  }

  /**
   * Queues a `progress` message at once from the session's own state, without a request to a
   * member. Returns false if no watch has begun.
   */
  reportProgress(): boolean {
    const header = this.allDeliveredUpTo();
    if (header) this.push({ type: 'progress', header, more: false });
    return header !== null;
  }

  /**
   * Requests the store's revision. The reader gets it as `located`, in order with the results of
   * other calls.
   */
  locate(token: number): void {
    this.tokens.add(token);
    this.send({ case: 'locate', value: token });
    this.connect();
  }

  /**
   * Returns the next message, or null when the session has ended. If there is none yet, returns undefined
   * and calls `wake` later, which must not read synchronously. There may be one reader only.
   */
  take(wake: () => void): WatchMessage | null | undefined {
    const message = this.queue.take(wake);
    if (!message) return message;
    if (this.paused && this.queue.isEmpty) {
      this.paused = false;
      this.connect();
    }
    this.requestNextPage();
    return message;
  }

  /**
   * Returns the revision up to which a watch has delivered all events, or null if it has not begun.
   * If the watch waits for a later revision, this is the one just before it. So a client that
   * resumes after this revision misses nothing and receives nothing earlier.
   */
  deliveredUpTo(slot: number): WatchHeader | null {
    const watch = this.watches.get(slot);
    return watch?.announced ? { ...this.header(), revision: watch.next - 1n } : null;
  }

  /** Ends the session and drops the unread messages. */
  close(): void {
    this.end();
    // Ending the session moves buffered events into the queue. Left there, they would count against
    // all readers of the isolate.
    this.queue.clear();
  }

  private end(): void {
    if (this.ended) return;
    this.ended = true;
    this.connection.close();
    this.resetSocketState();
    this.queue.end();
  }

  private push(message: WatchMessage, bytes = 0): void {
    this.queue.push(message, bytes);
  }

  private connect(): void {
    const isWanted = this.watches.size > 0 || this.tokens.size > 0 || this.options.requireLeader;
    if (isWanted && !this.paused && !this.ended) this.connection.open();
  }

  /** Sends the session's requests on a new socket. */
  private resumeAll(): void {
    const { outbox } = this;
    this.outbox = null;
    if (outbox) {
      for (const request of outbox) this.send(request);
      return;
    }
    for (const watch of [...this.watches.values()]) this.resume(watch);
    for (const token of this.tokens) this.send({ case: 'locate', value: token });
    if (this.progressWanted) this.send({ case: 'progress', value: true });
  }

  private resume(watch: Watch): void {
    if (watch.canceling && watch.announced) {
      this.finish(watch, { type: 'canceled', slot: watch.slot, header: this.header() });
      return;
    }
    this.sendCreate(watch);
    if (watch.canceling) this.send({ case: 'cancel', value: watch.slot });
  }

  /**
   * Resets the state of the last socket. Everything that was in flight on it is sent again on the
   * next one.
   */
  private resetSocketState(): void {
    this.awaitingPage.clear();
    this.fetchingSlot = null;
    for (const watch of this.watches.values()) {
      watch.created = false;
      // The reader gets the whole revisions that have arrived. The rest comes again.
      this.flush(watch, watch.through);
      watch.clear();
    }
  }

  private send(request: WatchAsk['ask']): void {
    this.outbox?.push(request);
    this.connection.send(request);
  }

  private sendCreate({ slot, spec, next, announced }: Watch): void {
    const value = create(WatchCreateSchema, { ...spec, slot, from: next, isNew: !announced });
    this.send({ case: 'create', value });
  }

  private receive({ revision, term, tell: payload }: WatchTell): void {
    this.revision = revision;
    this.term = term;
    switch (payload.case) {
      case 'hello':
        this.clusterId = payload.value.clusterId;
        this.memberId = payload.value.memberId;
        return;
      case 'created':
        this.onCreated(payload.value);
        return;
      case 'events':
        this.onEvents(payload.value);
        return;
      case 'canceled':
        this.onCanceled(payload.value);
        return;
      case 'progress':
        this.onProgress(payload.value);
        return;
      case 'located':
        if (!this.tokens.delete(payload.value)) return;
        this.push({ type: 'located', token: payload.value, header: this.header() });
        return;
      case 'noLeader':
        if (this.options.requireLeader) this.endWith({ type: 'noLeader' });
        return;
      case undefined:
        // A newer member may send message types that this router does not know.
        return;
      default:
        payload satisfies never;
    }
  }

  private onCreated(slot: number): void {
    const watch = this.watches.get(slot);
    if (!watch) return;
    watch.created = true;
    if (watch.announced) return;
    watch.announced = true;
    if (watch.next === 0n) watch.next = this.revision + 1n;
    this.push({ type: 'created', slot, header: this.header() });
  }

  private onCanceled({ slot, compactRevision, error }: WatchCanceled): void {
    const watch = this.watches.get(slot);
    if (!watch) return;
    this.flush(watch, watch.through);
    const header = this.header();
    if (isEtcdErrorName(error)) this.finish(watch, { type: 'denied', slot, header, error });
    else if (compactRevision === undefined) this.finish(watch, { type: 'canceled', slot, header });
    else {
      const detail = error ? { detail: error } : {};
      this.finish(watch, { type: 'compacted', slot, header, compactRevision, ...detail });
    }
  }

  private finish(watch: Watch, message: WatchMessage): void {
    this.watches.delete(watch.slot);
    this.keyBytes -= keyBytesOf(watch.spec);
    // The next page of this watch will never arrive, and the other watches would wait for it.
    this.awaitingPage.delete(watch.slot);
    watch.clear();
    this.push(message);
    this.onPageReceived(watch.slot);
  }

  private onProgress(wasRequested: boolean): void {
    for (const watch of this.watches.values()) if (watch.created) watch.advanceTo(this.revision);
    if (!wasRequested || !this.progressWanted) return;
    const more = this.progressAgain;
    this.progressWanted = false;
    this.progressAgain = false;
    const header = this.allDeliveredUpTo();
    if (header) this.push({ type: 'progress', header, more });
    if (more) this.progress();
  }

  /**
   * Returns the revision up to which all watches have delivered all events, or null if no watch has
   * begun. It may be above the current member's revision, because an earlier member may have been
   * further ahead.
   */
  private allDeliveredUpTo(): WatchHeader | null {
    const watches = [...this.watches.values()].filter(({ announced }) => announced);
    const next = watches.reduce(
      (least, watch) => (least === null || watch.next < least ? watch.next : least),
      null as bigint | null,
    );
    if (next === null || !watches.some(({ spec }) => spec.from < next)) return null;
    return { ...this.header(), revision: next - 1n };
  }

  private onEvents({ slot, events, live, more, through }: WatchEvents): void {
    const watch = this.watches.get(slot);
    if (!watch) return;
    // Decided before these events are added: the reader had no chance to take them yet.
    const isBehind = this.queue.isFull;
    for (const event of decodeEvents(events)) watch.addEvent(event);
    watch.through = through;
    if (live) this.flushLive(watch);
    else if (through >= this.revision || this.isPageFull(watch)) this.flush(watch, through);
    const revision = watch.firstBufferedRevision;
    if (revision !== null && watch.encodedBytes > maxReplyBytes && more) {
      this.send({ case: 'cancel', value: slot });
      this.finish(watch, { type: 'tooLarge', slot, header: this.header(), revision });
      return;
    }
    if (more) this.awaitingPage.add(slot);
    this.onPageReceived(slot);
    if (live && isBehind) this.overflow();
  }

  private isPageFull(watch: Watch): boolean {
    if (watch.firstBufferedRevision === null) return false;
    // All watches of one key may catch up at once, and nobody else is served while their pages are
    // sent.
    const { budget } = this.buffered;
    const isMemoryTight = budget.watchQueues.bytes > budget.watchBytesMax / 4;
    if (watch.encodedBytes >= messageBytesMax && isMemoryTight) return true;
    const bytes = this.buffered.bytes + this.queue.bytes;
    return bytes >= this.queueBytesMax || watch.bufferedRevisions >= messageRevisionsMax;
  }

  /** New events go out one revision at a time, as in etcd. */
  private flushLive(watch: Watch): void {
    for (
      let revision = watch.firstBufferedRevision;
      revision !== null;
      revision = watch.firstBufferedRevision
    )
      this.flush(watch, revision, { ...this.header(), revision });
    watch.advanceTo(watch.through);
  }

  /** Hands all events up to `through` to the reader, as one message. */
  private flush(watch: Watch, through: bigint, header = this.header()): void {
    const { events, bytes } = watch.takeEvents(through);
    if (events.length > 0) this.push({ type: 'events', slot: watch.slot, header, events }, bytes);
  }

  private onPageReceived(slot: number): void {
    if (this.fetchingSlot === slot) this.fetchingSlot = null;
    this.requestNextPage();
  }

  /** Requests the next page of history if there is room for it. */
  private requestNextPage(): void {
    if (this.fetchingSlot !== null || this.queue.bytes > this.queueBytesMax / 2) return;
    const [slot] = this.awaitingPage;
    if (slot === undefined) return;
    this.awaitingPage.delete(slot);
    this.fetchingSlot = slot;
    this.send({ case: 'more', value: slot });
  }

  private overflow(): void {
    this.paused = true;
    this.connection.leave();
    this.resetSocketState();
    if (this.options.endOnOverflow) this.endWith({ type: 'overflow' });
  }

  private endWith(message: WatchMessage): void {
    this.push(message);
    this.end();
  }

  private header(): WatchHeader {
    const { clusterId, memberId, revision, term } = this;
    return { clusterId, memberId, revision, raftTerm: term };
  }
}

function keyBytesOf({ key, rangeEnd }: Keys): number {
  return key.length + rangeEnd.length;
}
