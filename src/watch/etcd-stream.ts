/**
 * One stream of etcd's Watch: requests go in, responses come out, with etcd's texts and order
 * (recorded: exchanges `watch-*`). A WatchSession does the watching. This class gives out the ids
 * that the client sees.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import { type EtcdErrorName, etcdErrors, nameOfCode } from '../api/errors.ts';
import type { Event } from '../api/gen/mvcc_pb.js';
import {
  type ResponseHeader,
  ResponseHeaderSchema,
  type WatchCreateRequest,
  WatchCreateRequest_FilterType,
  type WatchRequest,
  type WatchResponse,
  WatchResponseSchema,
} from '../api/gen/rpc_pb.js';
import { maxMessageBytes } from '../api/limits.ts';
import type { WatchHeader, WatchMessage } from './message.ts';
import type { Session } from './session.ts';

interface StreamWatch {
  readonly id: bigint;
  readonly slot: number;
  readonly startRevision: bigint;
  readonly notify: boolean;
  readonly fragment: boolean;
  /** The client has been told that the watch exists. */
  announced: boolean;
  /**
   * The watch has sent something since the last progress interval, so it needs no progress message.
   */
  hasHeard: boolean;
}

/** etcd's default interval of progress messages for watches with `progress_notify`. */
export const notifyEveryMsDefault = 600_000;

const { NOPUT, NODELETE } = WatchCreateRequest_FilterType;
const noWatch = -1n;

const emptyRange = 'mvcc: watcher range is empty';
const duplicateId = 'mvcc: duplicate watch ID provided on the WatchStream';
const compacted = 'etcdserver: mvcc: required revision has been compacted';
const tooMany = 'quorate: too many watches on one stream';
const tooLarge =
  'quorate: one revision has more events than a stream can buffer; watch smaller ranges';

export class EtcdWatchStream {
  private readonly session: Session;
  /** Open watches by the client's id. An id is free again when its watch is canceled. */
  private readonly ids = new Map<bigint, StreamWatch>();
  private readonly slots = new Map<number, StreamWatch>();
  /** Reasons of refusals that wait for a header, by token. Refusals in a row share one. */
  private readonly refusals = new Map<number, string[]>();
  /** The last of these lists, as long as nothing else has been asked. */
  private refusing: string[] | null = null;
  private nextId = 0n;
  private counter = 0;
  private manualProgress = false;
  /** The session was asked for progress on behalf of idle watches. */
  private isNotifying = false;

  constructor(session: Session) {
    this.session = session;
  }

  /** True: some watch asked for `progress_notify`. */
  get notifies(): boolean {
    return [...this.slots.values()].some(({ notify }) => notify);
  }

  /** True: no answer is expected. */
  get isIdle(): boolean {
    return this.slots.size === 0 && this.refusals.size === 0;
  }

  ask({ requestUnion: request }: WatchRequest): void {
    switch (request.case) {
      case 'createRequest': {
        const fault = this.faultOf(request.value);
        if (fault !== null) {
          this.refuse(fault);
          return;
        }
        this.refusing = null;
        this.create(request.value);
        return;
      }
      case 'cancelRequest': {
        const watch = this.ids.get(request.value.watchId);
        if (!watch) return;
        this.refusing = null;
        this.ids.delete(watch.id);
        this.session.cancel(watch.slot);
        return;
      }
      case 'progressRequest':
        if (this.ids.size === 0) return;
        this.refusing = null;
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
    if (!this.notifies) return;
    this.isNotifying = true;
    this.session.progress();
  }

  /**
   * A response without news, in the form of etcd's progress message. It shows proxies that the
   * stream is alive, and writing it reveals a client that has vanished. Null: no watch has begun.
   */
  keepAlive(): WatchResponse | null {
    for (const { slot, id } of this.slots.values()) {
      const header = this.session.told(slot);
      if (header) return response(header, { watchId: id });
    }
    return null;
  }

  private refuse(fault: string): void {
    if (this.refusing !== null) {
      this.refusing.push(fault);
      return;
    }
    const token = this.counter++;
    this.refusing = [fault];
    this.refusals.set(token, this.refusing);
    this.session.locate(token);
  }

  private create(request: WatchCreateRequest): void {
    const slot = this.counter++;
    const { key, rangeEnd, startRevision, filters, prevKv, fragment, progressNotify } = request;
    const id = request.watchId === 0n ? this.freeId() : request.watchId;
    const told = { announced: false, hasHeard: false };
    const more = { startRevision, notify: progressNotify, fragment, ...told };
    const watch: StreamWatch = { id, slot, ...more };
    this.ids.set(id, watch);
    this.slots.set(slot, watch);
    const noPut = filters.includes(NOPUT);
    const noDelete = filters.includes(NODELETE);
    this.session.watch(slot, { key, rangeEnd, from: startRevision, prevKv, noPut, noDelete });
  }

  private faultOf({ key, rangeEnd, startRevision, watchId }: WatchCreateRequest): string | null {
    if (startRevision < 0n) return compacted;
    if (isEmptyRange(key, rangeEnd)) return emptyRange;
    if (watchId !== 0n && this.ids.has(watchId)) return duplicateId;
    return this.session.hasRoomFor({ key, rangeEnd }) ? null : tooMany;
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
        return this.end(message.slot, response(message.header, { canceled: true }));
      case 'compacted': {
        // As in etcd, this response names no revision but that of the compaction.
        const { compactRevision } = message;
        const header = { ...message.header, revision: 0n };
        return this.end(message.slot, response(header, { canceled: true, compactRevision }));
      }
      case 'denied':
        return this.denied(message.slot, message.header, message.error);
      case 'tooLarge': {
        const more = { canceled: true, cancelReason: tooLarge };
        return this.end(message.slot, response(message.header, more));
      }
      case 'located': {
        const reasons = this.refusals.get(message.token) ?? [];
        this.refusals.delete(message.token);
        if (this.refusing === reasons) this.refusing = null;
        return reasons.map((cancelReason) => {
          const more = { watchId: noWatch, created: true, canceled: true, cancelReason };
          return response(message.header, more);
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
    // Here etcd prints the error of its gRPC library.
    const cancelReason = `rpc error: code = ${nameOfCode(code)} desc = ${message}`;
    const watch = this.slots.get(slot);
    const isNew = watch !== undefined && !watch.announced;
    const last = response(header, { created: isNew, canceled: true, cancelReason });
    const answers = this.end(slot, last);
    if (isNew) {
      last.watchId = noWatch;
      if (watch.id === this.nextId - 1n) this.nextId -= 1n;
    }
    return answers;
  }

  private end(slot: number, last: WatchResponse): WatchResponse[] {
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
    watch.hasHeard = true;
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
    // Clients cancel a watch that they hear of before it was created.
    const notified = reached.filter(
      ({ announced, notify, hasHeard }) => isNotifying && announced && notify && !hasHeard,
    );
    if (isNotifying) for (const watch of watches) watch.hasHeard = false;
    // One message stands for all watches, or for none.
    if (manualProgress && reached.length === watches.length)
      return [response(header, { watchId: noWatch })];
    return notified.map(({ id }) => response(header, { watchId: id }));
  }
}

function response(header: WatchHeader, more: Partial<WatchResponse>): WatchResponse {
  // Creating a message from such parts takes several times as long.
  return Object.assign(create(WatchResponseSchema), more, { header: responseHeader(header) });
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
