/** The keys, watch scopes and writers of the bridge's watch test. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { MessageInitShape } from '@bufbuild/protobuf';
import type { ServiceError } from '@grpc/grpc-js';
import {
  DeleteRangeRequestSchema,
  DeleteRangeResponseSchema,
  PutRequestSchema,
  PutResponseSchema,
  TxnRequestSchema,
  TxnResponseSchema,
} from '../../../../src/common/gen/rpc_pb.js';
import type { GrpcClient } from '../../bridge.ts';
import { Random } from '../../random.ts';
import type { WatchScope } from './checker.ts';
import type { Outcome, Write, Writes } from './writes.ts';

/** The range of all keys in a run. */
export const allKeys = ['w/', 'w0'] as const;
const keyCount = 400;
const keys = Array.from({ length: keyCount }, (_, n) => keyOf(n));
/** With their previous values, these keys need more than one fragment. */
const largeKeys = ['w/l0', 'w/l1', 'w/l2'];
const largeValue = 'x'.repeat(400_000);
const txnEvery = 10;
const deleteEvery = 20;
/** The limit for writes in flight. After a slow period, the load catches up with its rate. */
const inFlightMax = 64;
const pauseMs = 10;

function keyOf(n: number): string {
  return `w/k${String(n % keyCount).padStart(3, '0')}`;
}

const defaultOptions = { prevKv: false, noPut: false, noDelete: false, fragment: false };

/**
 * Returns the scope of the nth watch. Most watch one key, some watch overlapping ranges, and a few
 * watch all keys, with every option and filter. A thousand watches receive a few dozen events per
 * write.
 */
export function scopeOf(n: number): WatchScope {
  const prevKv = n % 2 === 0;
  switch (n % 250) {
    case 0:
      return { ...defaultOptions, key: 'w/k', end: 'w/l', prevKv: true, fragment: true };
    case 1:
      return { ...defaultOptions, key: keyOf(300), end: n === 1 ? '\0' : 'w/l' };
    case 2:
      return { ...defaultOptions, key: 'w/k', end: 'w/l', noPut: true, prevKv: true };
    case 3:
      return { ...defaultOptions, key: 'w/k', end: 'w/l', noDelete: true };
    case 4:
    case 5:
      return { ...defaultOptions, key: 'w/l', end: 'w/m', prevKv: true, fragment: n % 2 === 0 };
    default:
  }
  const key = keyOf(n * 7);
  if (n % 5 === 0)
    return {
      ...defaultOptions,
      key,
      end: keyOf(Math.min(keyCount - 1, ((n * 7) % keyCount) + 5)),
      prevKv,
    };
  return { ...defaultOptions, key, end: null, prevKv, noPut: n % 13 === 0, noDelete: n % 11 === 0 };
}

export class Load {
  readonly writes: Writes;
  /** The writers' error messages, with their counts. */
  readonly reasons = new Map<string, number>();
  /** The number of puts and transactions started in this `run`. */
  begun = 0;
  private readonly client: GrpcClient;
  private readonly random: Random;
  private readonly largeEvery: number;
  private inFlight = new Set<Promise<void>>();

  /** One in `largeEvery` writes is too large for a single message. */
  constructor(
    client: GrpcClient,
    writes: Writes,
    { seed, largeEvery }: { readonly seed: number; readonly largeEvery: number },
  ) {
    this.client = client;
    this.writes = writes;
    this.random = new Random(seed);
    this.largeEvery = largeEvery;
  }

  /**
   * Sends `puts` puts and transactions at the given rate, catching up after a stall, and waits
   * until all have finished.
   */
  async run(puts: number, putsPerSecond: number, shouldContinue: () => boolean): Promise<void> {
    const startMs = performance.now();
    this.begun = 0;
    while (this.begun < puts && shouldContinue()) {
      const due = Math.min(puts, ((performance.now() - startMs) * putsPerSecond) / 1_000);
      while (this.begun < due && this.inFlight.size < inFlightMax) {
        this.begun += 1;
        this.start(this.writeNext(this.begun));
        if (this.begun % deleteEvery === 0) this.start(this.delete(this.random.pick(keys)));
      }
      await sleep(pauseMs);
    }
    await Promise.all(this.inFlight);
  }

  /** Retries a transaction until it is acknowledged, and returns its revision. */
  async writeUntilAcknowledged(): Promise<number> {
    for (let n = 0; n < 20; n += 1) {
      const outcome = await this.transact(['w/l0', 'w/k000', 'w/k399'], [], '');
      if (outcome.type === 'acknowledged') return outcome.revision;
      await sleep(200);
    }
    throw new Error(`nothing is written: ${[...this.reasons.keys()].join('; ')}`);
  }

  private start(write: Promise<unknown>): void {
    const ended: Promise<void> = write.then(() => {
      this.inFlight.delete(ended);
    });
    this.inFlight.add(ended);
  }

  private writeNext(n: number): Promise<Outcome> {
    const { random, largeEvery } = this;
    if (n % largeEvery === Math.floor(largeEvery / 10))
      return this.transact(largeKeys, [], largeValue);
    if (n % txnEvery !== 0) return this.put(random.pick(keys));
    const at = random.integer(0, keyCount - 1);
    return this.transact([keyOf(at), keyOf(at + 1)], [keyOf(at + random.integer(2, 4))], '');
  }

  private put(key: string): Promise<Outcome> {
    return this.write([key], [], async ({ name }) => {
      const request = { key: Buffer.from(key), value: Buffer.from(`${name} `) };
      const put = [PutRequestSchema, request] as const;
      return (await this.client.call('etcdserverpb.KV/Put', put, PutResponseSchema)).header;
    });
  }

  private delete(key: string): Promise<Outcome> {
    return this.write([], [key], async () => {
      const { header, deleted } = await this.client.call(
        'etcdserverpb.KV/DeleteRange',
        [DeleteRangeRequestSchema, { key: Buffer.from(key) }],
        DeleteRangeResponseSchema,
      );
      return deleted === 0n ? null : header;
    });
  }

  private transact(
    puts: readonly string[],
    deletes: readonly string[],
    more: string,
  ): Promise<Outcome> {
    return this.write(puts, deletes, async ({ name }) => {
      const value = Buffer.from(`${name} ${more}`);
      const success = [
        ...puts.map((key) => ({
          request: { case: 'requestPut', value: { key: Buffer.from(key), value } },
        })),
        ...deletes.map((key) => ({
          request: { case: 'requestDeleteRange', value: { key: Buffer.from(key) } },
        })),
      ] as NonNullable<MessageInitShape<typeof TxnRequestSchema>['success']>;
      const txn = [TxnRequestSchema, { success }] as const;
      return (await this.client.call('etcdserverpb.KV/Txn', txn, TxnResponseSchema)).header;
    });
  }

  /** `send` resolves to the header, or to null when there was nothing to change. */
  private async write(
    puts: readonly string[],
    deletes: readonly string[],
    send: (write: Write) => Promise<{ revision: bigint } | null | undefined>,
  ): Promise<Outcome> {
    const write = this.writes.begin(puts, deletes);
    try {
      const header = await send(write);
      write.outcome = header
        ? { type: 'acknowledged', revision: Number(header.revision) }
        : { type: 'nothing' };
    } catch (error) {
      const { code, details } = error as ServiceError;
      // The rest of a grpc-js message has times and addresses.
      const reason = `${code} ${details?.split(/ after|\. /, 1)}`;
      this.reasons.set(reason, (this.reasons.get(reason) ?? 0) + 1);
      // etcd's clients rely on this message to know that a retry is safe.
      if (details?.startsWith('there is no connection available'))
        write.outcome = { type: 'unsent' };
    }
    return write.outcome;
  }
}
