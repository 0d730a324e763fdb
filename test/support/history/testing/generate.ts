/**
 * Generates correct histories of concurrent clients on a store that runs one call at a time. A call
 * takes effect between its start and its end. A call of unknown outcome may also take effect later,
 * or never.
 */

import {
  type Call,
  type Compare,
  get,
  History,
  isWrite,
  type Pending,
  put,
  range,
  remove,
  type TxnStep,
  txn,
} from '../../../../cli/linearizability/history.ts';
import type { Random } from '../../random.ts';
import { type CallResult, Store } from './store.ts';

export interface GenerateOptions {
  readonly operations: number;
  readonly clients: number;
  readonly keys: number;
  /** The number of distinct values. By default, each write has a unique value. */
  readonly values?: number;
  /** The fraction of calls with this outcome. */
  readonly unknownRate: number;
  readonly failedRate: number;
  /** Limits calls to a single key at the newest revision. */
  readonly isSimple?: boolean;
}

interface ActiveCall {
  readonly pending: Pending;
  readonly call: Call;
  readonly member: number;
  readonly outcomeRoll: number;
  answers: CallResult | null;
}

const members = 3;

export function generate(random: Random, options: GenerateOptions): History {
  return new Generator(random, options).run();
}

class Generator {
  private readonly random: Random;
  private readonly options: GenerateOptions;
  private readonly store = new Store();
  private readonly history: History;
  private readonly active = new Map<number, ActiveCall>();
  /** Calls of unknown outcome that will take effect later. */
  private readonly delayed: Call[] = [];
  private readonly memberRevisions = new Map<number, number>();
  private clock = 0;
  private values = 0;

  constructor(random: Random, options: GenerateOptions) {
    this.random = random;
    this.options = options;
    this.history = new History(() => this.clock);
  }

  run(): History {
    const { operations, clients } = this.options;
    while (this.history.operations.length < operations || this.active.size > 0) {
      this.clock += 1;
      const client = this.random.integer(1, clients);
      const active = this.active.get(client);
      if (active) this.proceed(client, active);
      else if (this.history.operations.length < operations) this.begin(client);
      if (this.delayed.length > 0 && this.random.next() < 0.1) {
        const call = this.random.pick(this.delayed);
        this.delayed.splice(this.delayed.indexOf(call), 1);
        this.store.run(call);
      }
    }
    return this.history;
  }

  private begin(client: number): void {
    const call = this.options.isSimple ? this.simpleCall() : this.anyCall();
    const pending = this.history.begin(client, call);
    const member = this.random.integer(1, members);
    this.active.set(client, {
      pending,
      call,
      member,
      outcomeRoll: this.random.next(),
      answers: null,
    });
  }

  private proceed(client: number, active: ActiveCall): void {
    const { pending, call, member, outcomeRoll, answers } = active;
    const { failedRate, unknownRate } = this.options;
    if (answers === null && outcomeRoll >= failedRate + unknownRate) {
      active.answers = call.serializable ? this.readFrom(member, call) : this.store.run(call);
      return;
    }
    this.active.delete(client);
    if (answers) {
      pending.complete(call.serializable ? { ...answers, servedBy: `member ${member}` } : answers);
    } else if (outcomeRoll < failedRate) {
      pending.failed();
    } else {
      pending.unknown();
      const share = (outcomeRoll - failedRate) / unknownRate;
      if (!isWrite(call) || share < 0.3) return;
      if (share < 0.6) this.store.run(call);
      else this.delayed.push(call);
    }
  }

  /** A member may lag by any amount, but its revision never decreases. */
  private readFrom(member: number, call: Call): CallResult {
    const last = this.memberRevisions.get(member) ?? 1;
    const revision = this.random.integer(last, this.store.revision);
    this.memberRevisions.set(member, revision);
    return this.store.run(call, revision);
  }

  private simpleCall(): Call {
    const key = this.key();
    const roll = this.random.next();
    if (roll < 0.35) return put(key, this.value());
    if (roll < 0.7) return get(key);
    if (roll < 0.8) return remove(key);
    const failure: TxnStep[] = this.random.next() < 0.5 ? [{ kind: 'get', key }] : [];
    return txn({
      compares: [this.compare(key)],
      success: [this.write(key), { kind: 'get', key }],
      failure,
    });
  }

  private anyCall(): Call {
    const roll = this.random.next();
    if (roll < 0.5) return this.simpleCall();
    const [first, second] = [this.key(), this.key()];
    const serializable = this.random.next() < 0.5;
    if (roll < 0.6) return range(first, 'z', { serializable });
    if (roll < 0.65) return get(first, { serializable: true });
    if (roll < 0.7) return get(first, { at: this.random.integer(1, this.store.revision) });
    if (roll < 0.75) return range('a', 'z', { at: this.random.integer(1, this.store.revision) });
    const reads: TxnStep[] = [...new Set([first, second])].map((key) => ({ kind: 'get', key }));
    if (roll < 0.8) return txn({ success: reads, serializable });
    const writes = [...new Set([first, second])].map((key) => this.write(key));
    if (roll < 0.9) return txn({ success: writes });
    const compares = [this.compare(first), this.compare(second)];
    return txn({ compares, success: [...reads, ...writes], failure: reads });
  }

  private write(key: string): TxnStep {
    if (this.random.next() < 0.2) return { kind: 'delete', key };
    return { kind: 'put', key, value: this.value() };
  }

  /**
   * Usually compares with the key's current state, which holds unless another write comes first.
   */
  private compare(key: string): Compare {
    const now = this.store.stateAt(this.store.revision)?.get(key);
    const relation = this.random.next() < 0.8 ? '=' : '!=';
    if (now && this.random.next() < 0.5)
      return { key, relation, target: 'value', operand: now.value };
    return { key, relation, target: 'modRevision', operand: now?.modRevision ?? 0 };
  }

  private key(): string {
    return `k${this.random.integer(1, this.options.keys)}`;
  }

  private value(): string {
    const { values } = this.options;
    this.values += 1;
    return `v${values === undefined ? this.values : this.random.integer(1, values)}`;
  }
}
