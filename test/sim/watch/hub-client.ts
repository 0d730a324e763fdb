/** A watch hub on a bare state machine, and the client end of its sockets. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import type { AuthCaller } from '../../../src/common/gen/member_pb.js';
import { EventSchema } from '../../../src/common/gen/mvcc_pb.js';
import {
  type WatchAsk,
  WatchAskSchema,
  WatchCreateSchema,
  type WatchTell,
  WatchTellSchema,
} from '../../../src/common/gen/watch_pb.js';
import type { WatchSocket } from '../../../src/node-do/platform.ts';
import { WatchHub } from '../../../src/node-do/watch/hub.ts';
import { bytes, type Machine, text } from '../../kv/support.ts';

export interface WatchOptions {
  readonly end?: string;
  readonly from?: bigint;
  readonly prevKv?: boolean;
  readonly noPut?: boolean;
  readonly noDelete?: boolean;
  readonly caller?: AuthCaller;
  readonly stream?: number;
  readonly isCopied?: boolean;
}

/** A socket that buffers the hub's messages until a test reads them. */
export class FakeSocket implements WatchSocket {
  attachment: Uint8Array | null = null;
  closed: string | null = null;
  readonly raw: Uint8Array[] = [];

  send(message: Uint8Array): void {
    if (this.closed !== null) throw new Error('closed');
    this.raw.push(message);
  }

  close(code: number, reason: string): void {
    this.closed = `${code} ${reason}`;
  }

  attach(data: Uint8Array): void {
    this.attachment = data;
  }

  /** Returns the messages since the last call. */
  take(): WatchTell[] {
    return this.raw.splice(0).map((message) => fromBinary(WatchTellSchema, message));
  }
}

export class TestHub {
  readonly machine: Machine;
  hub: WatchHub;
  sockets: FakeSocket[] = [];
  /** The time in milliseconds, which tests advance. */
  now = 0;
  /** The callers that are waiting for a turn. */
  private waiting: (() => void)[] = [];

  constructor(machine: Machine) {
    this.machine = machine;
    this.hub = this.newHub();
  }

  open(): FakeSocket {
    const socket = new FakeSocket();
    this.sockets.push(socket);
    this.hub.open(socket);
    return socket;
  }

  request(socket: FakeSocket, ask: WatchAsk['ask'], stream = 0): void {
    this.hub.onMessage(socket, toBinary(WatchAskSchema, create(WatchAskSchema, { ask, stream })));
  }

  watch(socket: FakeSocket, slot: number, key: string, options: WatchOptions = {}) {
    const { end = '', stream, ...rest } = options;
    const wanted = { slot, key: bytes(key), rangeEnd: bytes(end), ...rest };
    this.request(socket, { case: 'create', value: create(WatchCreateSchema, wanted) }, stream);
  }

  /** Applies one entry and runs the hub's turn, and then any further turns that the hub needs. */
  apply(...commands: Uint8Array[]): void {
    this.machine.apply(...commands);
    this.hub.afterTurn();
    while (this.hub.needsTurn) this.hub.afterTurn();
  }

  /** Runs one awaited turn. Returns false if no caller was waiting. */
  async turn(): Promise<boolean> {
    const next = this.waiting.shift();
    next?.();
    await new Promise((resolve) => setImmediate(resolve));
    return next !== undefined;
  }

  async settle(): Promise<void> {
    while (await this.turn());
  }

  /** Runs turns until the work is done. */
  async during<T>(work: Promise<T>): Promise<T> {
    let isDone = false;
    const done = work.finally(() => {
      isDone = true;
    });
    while (!isDone) await this.turn();
    return done;
  }

  /**
   * Hibernates and wakes the object, which loses its memory but keeps its sockets and attachments.
   */
  hibernate(): void {
    this.waiting = [];
    this.machine.reopen();
    this.sockets = this.sockets.filter(({ closed }) => closed === null);
    this.hub = this.newHub();
  }

  private newHub(): WatchHub {
    const host = {
      source: this.machine.machine,
      clusterId: 7n,
      memberId: 8n,
      term: () => 3,
      isUpToDateLeader: () => true,
      now: () => this.now,
      yieldTurn: () => new Promise<void>((resolve) => this.waiting.push(resolve)),
      onEvents: () => {},
      publishPosition: () => {},
      catchUp: () => {},
      catchUpWithLeader: async () => true,
    };
    return new WatchHub(host, this.sockets);
  }
}

/** `+a=1@2` for a put, `-a@3` for a delete. */
export function eventText(encoded: Uint8Array): string {
  const { type, kv, prevKv } = fromBinary(EventSchema, encoded);
  if (!kv) return '?';
  const previous = prevKv ? ` was ${text(prevKv.value)}` : '';
  return type === 1
    ? `-${text(kv.key)}@${kv.modRevision}${previous}`
    : `+${text(kv.key)}=${text(kv.value)}@${kv.modRevision}${previous}`;
}

/** Summarizes a message: `created 0`, `live 0: +a=1@2`, `page 0 to 5, more: ...`. */
export function describeMessage({ revision, tell, slots, stream }: WatchTell): string {
  switch (tell.case) {
    case 'events': {
      const { slot, live, more, through, events } = tell.value;
      const kind = live
        ? `live ${slots.length > 0 ? slots : slot}`
        : `page ${slot} to ${through}${more ? ', more' : ''}`;
      return `${kind}: ${events.map(eventText).join(' ')}`.trimEnd();
    }
    case 'canceled': {
      const { slot, error, compactRevision } = tell.value;
      return error ? `canceled ${slot} ${error}` : `canceled ${slot}, compacted ${compactRevision}`;
    }
    case 'progress':
      return `${tell.value ? 'progress' : 'notice'} ${revision}${stream > 0 ? ` of ${stream}` : ''}`;
    case 'hello':
      return 'hello';
    default:
      return `${tell.case} ${tell.value} at ${revision}`;
  }
}

export const received = (socket: FakeSocket): string[] => socket.take().map(describeMessage);
