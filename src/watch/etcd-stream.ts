/**
 * One stream of etcd's Watch RPC. It turns requests into responses with etcd's strings and order
 * (see the recorded exchanges `watch-*`). A Session runs the watches, and this class assigns the
 * IDs that the client sees.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import type { Event } from '../common/gen/mvcc_pb.js';
import {
  type ResponseHeader,
  ResponseHeaderSchema,
  type WatchCreateRequest,
  WatchCreateRequest_FilterType,
  type WatchRequest,
  type WatchResponse,
  WatchResponseSchema,
} from '../common/gen/rpc_pb.js';
import { type EtcdErrorName, etcdErrors, nameOfCode } from '../common/protocol/errors.ts';
import { maxMessageBytes } from '../common/protocol/limits.ts';
import type { WatchHeader, WatchMessage } from './message.ts';
import type { ResumableWatches } from './session.ts';

interface StreamWatch {
  readonly id: bigint;
  readonly slot: number;
  readonly startRevision: bigint;
  readonly notify: boolean;
  readonly fragment: boolean;
  /** The client has been sent the `created` response. */
  announced: boolean;
  /**
   * The watch has sent events since the last progress interval, so it needs no progress message.
   */
  hasSentEvents: boolean;
}

/** etcd's default interval of progress messages for watches with `progress_notify`. */
export const notifyEveryMsDefault = 600_000;

const { NOPUT, NODELETE } = WatchCreateRequest_FilterType;
const invalidWatchId = -1n;

const emptyRangeError = 'mvcc: watcher range is empty';
const duplicateIdError = 'mvcc: duplicate watch ID provided on the WatchStream';
const compactedError = 'etcdserver: mvcc: required revision has been compacted';
const tooManyWatchesError = 'quorate: too many watches on one stream';
const revisionTooLargeError =
  'quorate: one revision has more events than a stream can buffer; watch smaller ranges';

export class EtcdWatchStream {
  private readonly session: ResumableWatches;
  /** Open watches by the client's id. An id is free again when its watch is canceled. */
  private readonly ids = new Map<bigint, StreamWatch>();
  private readonly slots = new Map<number, StreamWatch>();
  /**
   * The reasons of rejected create requests that wait for a response header, by token. Consecutive
   * rejections share a token.
   */
  private readonly rejections = new Map<number, string[]>();
  /** The newest list in `rejections`, until another request is sent to the session. */
  private openRejections: string[] | null = null;
  private nextId = 0n;
  private counter = 0;
  private manualProgress = false;
  /** A progress request is pending on behalf of idle watches. */
  private isNotifying = false;

  constructor(session: ResumableWatches) {
    this.session = session;
  }

  /** Whether any watch has requested `progress_notify`. */
  get wantsProgressNotify(): boolean {
    return [...this.slots.values()].some(({ notify }) => notify);
  }

  /** Whether the stream has no watches and no pending responses. */
  get isIdle(): boolean {
    return this.slots.size === 0 && this.rejections.size === 0;
  }

  handleRequest({ requestUnion: request }: WatchRequest): void {
    switch (request.case) {
      case 'createRequest': {
        const reason = this.validateCreate(request.value);
        if (reason !== null) {
          this.reject(reason);
          return;
        }
        this.openRejections = null;
        this.create(request.value);
        return;
      }
      case 'cancelRequest': {
        const watch = this.ids.get(request.value.watchId);
        if (!watch) return;
        this.openRejections = null;
        this.ids.delete(watch.id);
        this.session.cancel(watch.slot);
        return;
      }
      case 'progressRequest':
        if (this.ids.size === 0) return;
        this.openRejections = null;
        this.manualProgress = true;
        this.session.progress();
        return;
      case undefined:
        return;
      default:
        request satisfies never;
    }
  }

  /** Called at each progress interval. */
  tick(): void {
    if (!this.wantsProgressNotify) return;
    this.isNotifying = true;
    this.session.progress();
  }

  /**
   * Returns a response without events, in the form of etcd's progress message. It shows proxies
   * that the stream is alive, and writing it reveals a client that has vanished. Returns null if no
   * watch has begun.
   */
  keepAlive(): WatchResponse | null {
    for (const { slot, id } of this.slots.values()) {
      const header = this.session.deliveredUpTo(slot);
      if (header) return response(header, { watchId: id });
    }
    return null;
  }

  private reject(reason: string): void {
    if (this.openRejections !== null) {
      this.openRejections.push(reason);
      return;
    }
    const token = this.counter++;
    this.openRejections = [reason];
    this.rejections.set(token, this.openRejections);
    this.session.locate(token);
  }

  private create(request: WatchCreateRequest): void {
    const slot = this.counter++;
    const { key, rangeEnd, startRevision, filters, prevKv, fragment, progressNotify } = request;
    const id = request.watchId === 0n ? this.freeId() : request.watchId;
    const flags = { announced: false, hasSentEvents: false };
    const options = { startRevision, notify: progressNotify, fragment, ...flags };
    const watch: StreamWatch = { id, slot, ...options };
    this.ids.set(id, watch);
    this.slots.set(slot, watch);
    const noPut = filters.includes(NOPUT);
    const noDelete = filters.includes(NODELETE);
    this.session.watch(slot, { key, rangeEnd, from: startRevision, prevKv, noPut, noDelete });
  }

  private validateCreate({
    key,
    rangeEnd,
    startRevision,
    watchId,
  }: WatchCreateRequest): string | null {
    if (startRevision < 0n) return compactedError;
    if (isEmptyRange(key, rangeEnd)) return emptyRangeError;
    if (watchId !== 0n && this.ids.has(watchId)) return duplicateIdError;
    return this.session.hasRoomFor({ key, rangeEnd }) ? null : tooManyWatchesError;
  }

  /** As in etcd, ids count up and skip those that the client has chosen. */
  private freeId(): bigint {
    while (this.ids.has(this.nextId)) this.nextId += 1n;
    return this.nextId++;
  }

  /** Turns a message of the session into responses. */
  responses(message: WatchMessage): WatchResponse[] {
    switch (message.type) {
      case 'created': {
        const watch = this.slots.get(message.slot);
        if (!watch) return [];
        watch.announced = true;
        return [response(message.header, { watchId: watch.id, created: true })];
      }
      case 'events':
        return this.eventResponses(message.slot, message.header, message.events);
      case 'canceled':
        return this.endWatch(message.slot, response(message.header, { canceled: true }));
      case 'compacted': {
        // As in etcd, this response names no revision but that of the compaction.
        const { compactRevision, detail: cancelReason = '' } = message;
        const header = { ...message.header, revision: 0n };
        return this.endWatch(
          message.slot,
          response(header, { canceled: true, compactRevision, cancelReason }),
        );
      }
      case 'denied':
        return this.denied(message.slot, message.header, message.error);
      case 'tooLarge': {
        const fields = { canceled: true, cancelReason: revisionTooLargeError };
        return this.endWatch(message.slot, response(message.header, fields));
      }
      case 'located': {
        const reasons = this.rejections.get(message.token) ?? [];
        this.rejections.delete(message.token);
        if (this.openRejections === reasons) this.openRejections = null;
        return reasons.map((cancelReason) => {
          const fields = { watchId: invalidWatchId, created: true, canceled: true, cancelReason };
          return response(message.header, fields);
        });
      }
      case 'progress':
        return this.progressResponses(message.header, message.more);
      case 'noLeader':
      case 'overflow':
        return [];
      default:
        return message satisfies never;
    }
  }

  /** As in etcd, a watch that never began has no id. */
  private denied(slot: number, header: WatchHeader, error: EtcdErrorName): WatchResponse[] {
    const { code, message } = etcdErrors[error];
    // Here etcd reports the error of its gRPC library.
    const cancelReason = `rpc error: code = ${nameOfCode(code)} desc = ${message}`;
    const watch = this.slots.get(slot);
    const isNew = watch !== undefined && !watch.announced;
    const last = response(header, { created: isNew, canceled: true, cancelReason });
    const responses = this.endWatch(slot, last);
    if (isNew) {
      last.watchId = invalidWatchId;
      if (watch.id === this.nextId - 1n) this.nextId -= 1n;
    }
    return responses;
  }

  private endWatch(slot: number, last: WatchResponse): WatchResponse[] {
    const watch = this.slots.get(slot);
    if (!watch) return [];
    this.slots.delete(slot);
    if (this.ids.get(watch.id) === watch) this.ids.delete(watch.id);
    last.watchId = watch.id;
    return [last];
  }

  private eventResponses(
    slot: number,
    header: WatchHeader,
    events: readonly Event[],
  ): WatchResponse[] {
    const watch = this.slots.get(slot);
    if (!watch) return [];
    watch.hasSentEvents = true;
    const whole = response(header, { watchId: watch.id, events: [...events] });
    return watch.fragment ? fragments(whole) : [whole];
  }

  private progressResponses(header: WatchHeader, more: boolean): WatchResponse[] {
    const watches = [...this.slots.values()];
    const { manualProgress, isNotifying } = this;
    this.manualProgress &&= more;
    this.isNotifying = false;
    // A watch that waits for a later revision gets no progress message before it.
    const reached = watches.filter(({ startRevision }) => startRevision <= header.revision);
    // Clients cancel a watch that gets a response before its `created` response.
    const notified = reached.filter(
      ({ announced, notify, hasSentEvents }) =>
        isNotifying && announced && notify && !hasSentEvents,
    );
    if (isNotifying) for (const watch of watches) watch.hasSentEvents = false;
    // A single message reports progress for all watches, so it is sent only if all have reached
    // their start revision.
    if (manualProgress && reached.length === watches.length)
      return [response(header, { watchId: invalidWatchId })];
    return notified.map(({ id }) => response(header, { watchId: id }));
  }
}

function response(header: WatchHeader, fields: Partial<WatchResponse>): WatchResponse {
  // Passing these fields to `create` is several times slower.
  return Object.assign(create(WatchResponseSchema), fields, { header: responseHeader(header) });
}

function responseHeader(header: WatchHeader): ResponseHeader {
  return Object.assign(create(ResponseHeaderSchema), header);
}

/** True for an end at or before the key, unless the end is "\0". An empty key means "\0". */
function isEmptyRange(key: Uint8Array, end: Uint8Array): boolean {
  if (end.length === 0 || (end.length === 1 && end[0] === 0)) return false;
  const start = key.length === 0 ? new Uint8Array(1) : key;
  for (let at = 0; at < Math.min(start.length, end.length); at += 1) {
    const difference = (start[at] as number) - (end[at] as number);
    if (difference !== 0) return difference > 0;
  }
  return start.length >= end.length;
}

/**
 * Splits a response as etcd does. A part exceeds the limit only if a single event does. All parts
 * but the last are marked as `fragment`.
 */
function fragments(whole: WatchResponse): WatchResponse[] {
  if (whole.events.length < 2 || sizeOf(whole) < maxMessageBytes) return [whole];
  const empty = sizeOf({ ...whole, events: [], fragment: true });
  const parts: WatchResponse[] = [];
  let part: Event[] = [];
  let size = empty;
  for (const event of whole.events) {
    const added = sizeOf({ ...whole, events: [event], fragment: true }) - empty;
    if (part.length > 0 && size + added >= maxMessageBytes) {
      parts.push({ ...whole, events: part, fragment: true });
      part = [];
      size = empty;
    }
    part.push(event);
    size += added;
  }
  parts.push({ ...whole, events: part });
  return parts;
}

function sizeOf(response: WatchResponse): number {
  return toBinary(WatchResponseSchema, response).length;
}
