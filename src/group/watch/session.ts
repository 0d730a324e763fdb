/** The watches of one client, as the Worker holds them: a session on sockets to members. */
import { fromBinary } from '@bufbuild/protobuf';
import { type WatchTell, WatchTellSchema } from '../../common/gen/watch_pb.js';
import type { TenantId } from '../../common/protocol/member.ts';
import { bytesEqual } from '../../common/util/bytes.ts';
import type { WatchMessage } from '../../watch/message.ts';
import { ResumableWatches, type SessionOptions } from '../../watch/session.ts';
import { groupOf } from '../group.ts';
import { type ConnectionOptions, MemberConnection } from './connection.ts';
import { pooledConnection } from './shared-connection.ts';

interface Options extends SessionOptions, ConnectionOptions {
  /**
   * The session may share a socket. It must have few watches, and the runtime must let requests
   * resolve each other's promises.
   */
  readonly mayShare?: boolean;
}

export class WatchSession extends ResumableWatches {
  private readonly tenant: TenantId;
  private reader: (() => void) | null = null;
  private readonly wakeReader = () => this.reader?.();

  constructor(options: Options) {
    super((listener) => {
      const received = (data: Uint8Array) => listener.received(decodeMessage(data));
      const openOwn = () => new MemberConnection(options, { ...listener, received });
      return options.mayShare ? pooledConnection(options, listener, openOwn) : openOwn();
    }, options);
    this.tenant = options.tenant;
  }

  /** Not empty if the session cannot reach a member because the Worker is configured wrongly. */
  get setupAdvice(): string {
    return groupOf(this.tenant).setupAdvice;
  }

  /** Returns the next message, or null when the session has ended. There may be one reader only. */
  async next(): Promise<WatchMessage | null> {
    for (;;) {
      const message = this.take(this.wakeReader);
      if (message !== undefined) return message;
      // Unlike one from `new Promise`, this promise continues in the reader's request, whoever resolves it.
      const { promise, resolve } = Promise.withResolvers<void>();
      this.reader = resolve;
      await promise;
    }
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<WatchMessage, void> {
    for (let message = await this.next(); message; message = await this.next()) yield message;
  }
}

/** Comparing a larger message would cost more than it saves, and it would stay in memory. */
const cachedBytesMax = 64 * 1024;
let last: { readonly data: Uint8Array; readonly message: WatchTell } | null = null;

/**
 * The sessions of an isolate receive the same message one after another, so it is decoded only
 * once.
 */
function decodeMessage(data: Uint8Array): WatchTell {
  if (data.length > cachedBytesMax) return fromBinary(WatchTellSchema, data);
  if (last && bytesEqual(last.data, data)) return last.message;
  const message = fromBinary(WatchTellSchema, data);
  last = { data, message };
  return message;
}
