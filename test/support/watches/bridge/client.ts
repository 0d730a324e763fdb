/**
 * A watch stream that behaves like that of etcd's clientv3. It carries many watches, creates them
 * one at a time, and reassembles fragments. After a retryable error it reconnects, and resumes each
 * watch at its next revision.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import type { ClientDuplexStream, StatusObject } from '@grpc/grpc-js';
import type { Event } from '../../../../src/common/gen/mvcc_pb.js';
import {
  type WatchCreateRequest,
  WatchCreateRequest_FilterType,
  WatchRequestSchema,
  type WatchResponse,
  WatchResponseSchema,
} from '../../../../src/common/gen/rpc_pb.js';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import type { GrpcClient } from '../../bridge.ts';
import type { ScopedWatchChecker } from './checker.ts';

type Bytes = Uint8Array;

/** clientv3 reconnects after these codes, and abandons its watches after any other. */
const retryableCodes: ReadonlySet<number> = new Set([GrpcCode.Unavailable, GrpcCode.Internal]);
const retryMs = 50;
const forAllWatches = -1n;

/** An active watch, with the fragments of its incomplete message. */
interface ActiveWatch {
  readonly checker: ScopedWatchChecker;
  fragments: Event[];
}

export class ResumingWatchStream {
  readonly checkers: readonly ScopedWatchChecker[];
  /** How often the stream has ended after receiving a message. */
  ends = 0;
  messages = 0;
  fragments = 0;
  progressCount = 0;
  /** The highest revision of a progress notification for all watches. */
  progressThrough = 0;
  private readonly client: GrpcClient;
  private readonly fail: (message: string) => void;
  private stream: ClientDuplexStream<Bytes, Bytes> | null = null;
  private waiting: ScopedWatchChecker[] = [];
  private served = new Map<bigint, ActiveWatch>();
  private isOpen = true;
  private readonly log: (message: string) => void;

  constructor(
    client: GrpcClient,
    checkers: readonly ScopedWatchChecker[],
    {
      fail,
      log,
    }: { readonly fail: (message: string) => void; readonly log: (message: string) => void },
  ) {
    this.client = client;
    this.checkers = checkers;
    this.fail = fail;
    this.log = log;
  }

  /** The number of watches that are not active now. */
  get unserved(): number {
    return this.checkers.length - this.served.size;
  }

  open(): void {
    const stream = this.client.duplex('etcdserverpb.Watch/Watch');
    this.stream = stream;
    this.waiting = [...this.checkers];
    this.served = new Map();
    let hasReceived = false;
    stream.on('data', (data: Bytes) => {
      hasReceived = true;
      this.onResponse(fromBinary(WatchResponseSchema, data));
    });
    stream.on('error', () => {}); // The status event reports the same error.
    stream.on('status', (status: StatusObject) => void this.onEnd(status, hasReceived));
    this.createNextWatch();
  }

  requestProgress(): void {
    if (this.unserved === 0) this.send({ case: 'progressRequest', value: {} });
  }

  close(): void {
    this.isOpen = false;
    this.stream?.cancel();
  }

  private async onEnd({ code, details }: StatusObject, hasReceived: boolean): Promise<void> {
    if (!this.isOpen) return;
    this.log(`a stream of ${this.served.size} watches has ended with ${code}: ${details}`);
    this.served = new Map();
    if (hasReceived) this.ends += 1;
    if (this.ends > 1) this.fail(`a stream has ended again with ${code}: ${details}`);
    if (!retryableCodes.has(code)) {
      this.fail(`a stream has ended with ${code}: ${details}`);
      return;
    }
    await sleep(retryMs);
    if (this.isOpen) this.open();
  }

  private send(requestUnion: MessageInitShape<typeof WatchRequestSchema>['requestUnion']): void {
    const request = create(WatchRequestSchema, { requestUnion } as never);
    this.stream?.write(toBinary(WatchRequestSchema, request));
  }

  private createNextWatch(): void {
    const [checker] = this.waiting;
    if (checker)
      this.send({ case: 'createRequest', value: this.createRequestFor(checker) as never });
  }

  private createRequestFor(checker: ScopedWatchChecker): Partial<WatchCreateRequest> {
    const { key, end, prevKv, noPut, noDelete, fragment } = checker.scope;
    const { NOPUT, NODELETE } = WatchCreateRequest_FilterType;
    return {
      key: Buffer.from(key),
      rangeEnd: Buffer.from(end ?? ''),
      startRevision: BigInt(checker.next ?? 0),
      filters: [...(noPut ? [NOPUT] : []), ...(noDelete ? [NODELETE] : [])],
      prevKv,
      fragment,
    };
  }

  private onResponse(response: WatchResponse): void {
    this.messages += 1;
    const { header, watchId, events } = response;
    const revision = Number(header?.revision ?? 0n);
    if (response.canceled) {
      this.fail(`a watch was canceled: ${response.cancelReason} ${response.compactRevision}`);
      return;
    }
    if (response.created) {
      const checker = this.waiting.shift();
      if (checker === undefined || this.served.has(watchId)) {
        this.fail(`watch ${watchId} was created, and not asked for`);
        return;
      }
      checker.created(revision);
      this.served.set(watchId, { checker, fragments: [] });
      this.createNextWatch();
      return;
    }
    if (events.length === 0) this.onProgress(watchId, revision);
    else this.onEvents(response, revision);
  }

  private onProgress(watchId: bigint, revision: number): void {
    this.progressCount += 1;
    if (watchId !== forAllWatches) {
      this.served.get(watchId)?.checker.progress(revision);
      return;
    }
    for (const { checker } of this.served.values()) checker.progress(revision);
    this.progressThrough = Math.max(this.progressThrough, revision);
  }

  private onEvents({ watchId, events, fragment }: WatchResponse, revision: number): void {
    const served = this.served.get(watchId);
    if (served === undefined) {
      this.fail(`events of watch ${watchId}, which there is not`);
      return;
    }
    const { checker } = served;
    if (fragment) {
      this.fragments += 1;
      if (!checker.scope.fragment) checker.report('was told a fragment');
      served.fragments.push(...events);
      return;
    }
    checker.receive(revision, [...served.fragments, ...events]);
    served.fragments = [];
  }
}
