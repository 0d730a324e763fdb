/** Runs clients that write and read a few keys, and records the history of their results. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, type Item, QuorateError } from '../../../client/index.ts';
import {
  type Call,
  get,
  History,
  type Operation,
  type Pending,
  put,
  txn,
  type Version,
} from '../../linearizability/history.ts';

export interface LoadOptions {
  /** The prefix of all keys. */
  readonly prefix: string;
  /** The ID of the lease that the keys are attached to, if any. */
  readonly lease?: string;
  /** A client's pause between two requests. */
  readonly everyMs: number;
  /** No request is started after this time. */
  readonly untilMs: number;
}

export const clients = 6;
const keyCount = 3;
/** Each client repeats these operations in this order. Half of them write. */
const kinds = ['get', 'put', 'get', 'swap'] as const;

export class Load {
  /** The number of failed requests, by error code. */
  readonly codes: Record<string, number> = {};
  private readonly history = new History(() => performance.now());
  private readonly db: Client;
  private readonly options: LoadOptions;
  private readonly keys: readonly string[];
  /** The newest mod revision of each key that any client has seen. */
  private readonly revisions = new Map<string, number>();
  private readonly running: Promise<unknown>;
  private isStopped = false;

  constructor(db: Client, options: LoadOptions) {
    this.db = db;
    this.options = options;
    this.keys = Array.from(
      { length: keyCount },
      (_, index) => `${options.prefix}register/${index + 1}`,
    );
    this.running = Promise.all(Array.from({ length: clients }, (_, name) => this.client(name)));
    // `finish` rethrows the error.
    this.running.catch(() => {});
  }

  /** Stops the clients. The final reads verify that the last writes were not lost. */
  async finish(): Promise<readonly Operation[]> {
    this.isStopped = true;
    await this.running;
    for (const key of this.keys) await this.get('last', key);
    return this.history.operations;
  }

  private async client(name: number): Promise<void> {
    try {
      for (let n = 0; !this.isStopped && performance.now() < this.options.untilMs; n += 1) {
        const key = this.keys[(name + n) % keyCount] as string;
        const kind = kinds[n % kinds.length] as (typeof kinds)[number];
        await this[kind](String(name), key, `${name}.${n}`);
        await sleep(this.options.everyMs);
      }
    } finally {
      this.isStopped = true;
    }
  }

  private get(client: string, key: string): Promise<void> {
    return this.record(client, get(key), async (pending) => {
      const item = await this.db.get(key);
      pending.found(item?.revision ?? 0, this.seen(key, item));
    });
  }

  private put(client: string, key: string, value: string): Promise<void> {
    return this.record(client, put(key, value), async (pending) => {
      const options = { lease: this.options.lease, once: false };
      const { revision } = await this.db.put(key, value, options);
      this.revisions.set(key, revision);
      pending.acknowledge(revision);
    });
  }

  /**
   * A compare-and-swap: writes if the key is still at the newest known revision, and reads it
   * otherwise.
   */
  private swap(client: string, key: string, value: string): Promise<void> {
    const known = this.revisions.get(key) ?? 0;
    const call = txn({
      compares: [{ key, target: 'modRevision', relation: '=', operand: known }],
      success: [{ kind: 'put', key, value }],
      failure: [{ kind: 'get', key }],
    });
    return this.record(client, call, async (pending) => {
      const { succeeded, revision, results } = await this.db.txn(
        {
          compare: [{ key, target: 'mod_revision', value: known }],
          // biome-ignore lint/suspicious/noThenProperty: the name that /v1/txn gives it
          then: [{ type: 'put', key, value, lease: this.options.lease }],
          else: [{ type: 'get', key }],
        },
        // An idempotency key would add rows, and hide how often the outcome is unknown.
        { once: false },
      );
      const [result] = results;
      if (succeeded) this.revisions.set(key, revision);
      const item = result?.type === 'get' ? result.item : null;
      const stepResult = succeeded
        ? ({ kind: 'put' } as const)
        : ({ kind: 'get', found: this.seen(key, item) } as const);
      pending.complete({ revision, succeeded, answers: [stepResult] });
    });
  }

  private seen(key: string, item: Item | null): Version[] {
    this.revisions.set(key, item?.revision ?? 0);
    return item ? [{ key, value: item.text(), modRevision: item.revision }] : [];
  }

  private async record(
    client: string,
    call: Call,
    work: (pending: Pending) => Promise<void>,
  ): Promise<void> {
    const pending = this.history.begin(client, call);
    try {
      await work(pending);
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      this.codes[error.code] = (this.codes[error.code] ?? 0) + 1;
      if (error.outcome === 'unknown') pending.unknown();
      else pending.failed();
    }
  }
}
