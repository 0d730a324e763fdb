/**
 * Records the requests and responses of clients, in a form that check.ts and the tests can verify.
 *
 * Every operation is a transaction in etcd's sense. A put, get, range or delete is a transaction
 * with one step. Invocations and completions are totally ordered by sequence number, and timestamps
 * are only for display. This directory depends on neither the simulator nor a server.
 *
 * Call `history.begin('client 1', put('a', '1'))`, and then `acknowledge(revision)`, `failed()` or
 * `unknown()` on the result.
 *
 * Give every write a unique value. The outcome of an unacknowledged write is then known as soon as
 * one read returns its value.
 */

/** An existing key, as a read returns it. */
export interface Version {
  readonly key: string;
  readonly value: string;
  readonly modRevision: number;
}

/**
 * A mod revision of 0 means that the key is absent. An absent key has no value, so every comparison
 * of its value fails.
 */
export type Compare = { readonly key: string; readonly relation: '=' | '!=' } & (
  | { readonly target: 'value'; readonly operand: string }
  | { readonly target: 'modRevision'; readonly operand: number }
);

/** `end` is exclusive. `at` reads the state at that revision instead of the newest. */
export type TxnStep =
  | { readonly kind: 'put'; readonly key: string; readonly value: string }
  | { readonly kind: 'delete'; readonly key: string }
  | { readonly kind: 'get'; readonly key: string; readonly at?: number }
  | { readonly kind: 'range'; readonly start: string; readonly end: string; readonly at?: number };

export interface Call {
  readonly compares: readonly Compare[];
  /** These steps run in order if all compares hold. Otherwise `failure` runs. */
  readonly success: readonly TxnStep[];
  readonly failure: readonly TxnStep[];
  /** Any member may respond from its own state, however stale. Allowed only for read-only calls. */
  readonly serializable: boolean;
}

/** The result of one step. `found` is sorted by key, and a get finds at most one key. */
export type StepResult =
  | { readonly kind: 'put' }
  | { readonly kind: 'delete'; readonly deleted: boolean }
  | { readonly kind: 'get' | 'range'; readonly found: readonly Version[] };

export interface Success {
  readonly type: 'ok';
  /**
   * `header.revision`: the revision of the operation's own change, or the one at which it was
   * served.
   */
  readonly revision: number;
  readonly succeeded: boolean;
  /** One result for each step of the branch that ran. */
  readonly answers: readonly StepResult[];
  /** The member that responded, if known. One member's revisions never decrease. */
  readonly servedBy?: string;
}

/**
 * A failed operation was certainly never applied. An unknown one may be applied at any time after
 * its invocation, or never.
 */
export type Outcome = Success | { readonly type: 'failed' } | { readonly type: 'unknown' };

export interface Operation {
  readonly id: number;
  /** Each client has at most one operation in flight. */
  readonly client: string;
  readonly call: Call;
  /** Sequence numbers. `completed` is Infinity unless the outcome is known. */
  readonly invoked: number;
  readonly completed: number;
  readonly invokedMs: number;
  readonly completedMs: number;
  readonly outcome: Outcome;
}

/** An operation that completed successfully. */
export type CompletedOperation = Operation & { readonly outcome: Success };

export function put(key: string, value: string): Call {
  return txn({ success: [{ kind: 'put', key, value }] });
}

export function remove(key: string): Call {
  return txn({ success: [{ kind: 'delete', key }] });
}

export interface ReadOptions {
  readonly serializable?: boolean;
  readonly at?: number;
}

export function get(key: string, { serializable = false, ...at }: ReadOptions = {}): Call {
  return txn({ success: [{ kind: 'get', key, ...at }], serializable });
}

export function range(
  start: string,
  end: string,
  { serializable = false, ...at }: ReadOptions = {},
): Call {
  return txn({ success: [{ kind: 'range', start, end, ...at }], serializable });
}

export function txn(call: Partial<Call>): Call {
  return { compares: [], success: [], failure: [], serializable: false, ...call };
}

export class History {
  readonly operations: Operation[] = [];
  private readonly busy = new Set<string>();
  private sequence = 0;
  private readonly nowMs: () => number;

  constructor(nowMs: () => number) {
    this.nowMs = nowMs;
  }

  /**
   * Starts an operation, whose outcome is unknown until it is reported. Throws if the client is
   * busy.
   */
  begin(client: string | number, call: Call): Pending {
    const name = String(client);
    if (this.busy.has(name)) throw new Error(`client ${name} has an operation already`);
    if (call.serializable && isWrite(call)) throw new Error('a write cannot be serializable');
    this.busy.add(name);
    const operation: Operation = {
      id: this.operations.length,
      client: name,
      call,
      invoked: this.sequence++,
      completed: Number.POSITIVE_INFINITY,
      invokedMs: this.nowMs(),
      completedMs: Number.POSITIVE_INFINITY,
      outcome: { type: 'unknown' },
    };
    this.operations.push(operation);
    return new Pending(operation, (outcome) => {
      this.busy.delete(name);
      if (outcome.type === 'unknown') return;
      const ended = { completed: this.sequence++, completedMs: this.nowMs() };
      this.operations[operation.id] = { ...operation, ...ended, outcome };
    });
  }
}

/** An operation in flight. At most one of its methods is called, once. */
export class Pending {
  private readonly operation: Operation;
  private end: ((outcome: Outcome) => void) | null;

  constructor(operation: Operation, end: (outcome: Outcome) => void) {
    this.operation = operation;
    this.end = end;
  }

  /** Completes an operation that consists only of puts. */
  acknowledge(revision: number): void {
    const { success } = this.operation.call;
    this.complete({ revision, succeeded: true, answers: success.map(() => ({ kind: 'put' })) });
  }

  deleted(revision: number, deleted: boolean): void {
    this.complete({ revision, succeeded: true, answers: [{ kind: 'delete', deleted }] });
  }

  /** Completes a get or a range. */
  found(revision: number, found: readonly Version[], servedBy?: string): void {
    const kind = this.operation.call.success[0]?.kind === 'range' ? 'range' : 'get';
    const answers = [{ kind, found }] as const;
    this.complete({ revision, succeeded: true, answers, ...(servedBy ? { servedBy } : {}) });
  }

  /** Throws unless there is one result of the right kind for each step of the branch. */
  complete(success: Omit<Success, 'type'>): void {
    const { call } = this.operation;
    const steps = branchOf(call, success.succeeded);
    const expected = steps.map(({ kind }) => kind).join();
    const actual = success.answers.map(({ kind }) => kind).join();
    if (expected !== actual) throw new Error(`answers (${actual}) to (${expected})`);
    this.finish({ type: 'ok', ...success });
  }

  failed(): void {
    this.finish({ type: 'failed' });
  }

  unknown(): void {
    this.finish({ type: 'unknown' });
  }

  private finish(outcome: Outcome): void {
    if (this.end === null) throw new Error('the operation has ended already');
    this.end(outcome);
    this.end = null;
  }
}

export function isCompleted(operation: Operation): operation is CompletedOperation {
  return operation.outcome.type === 'ok';
}

export function branchOf(call: Call, succeeded: boolean): readonly TxnStep[] {
  return succeeded ? call.success : call.failure;
}

/** Returns whether the call may change anything. */
export function isWrite({ success, failure }: Call): boolean {
  return [...success, ...failure].some(({ kind }) => kind === 'put' || kind === 'delete');
}

/** Returns whether the operation changed anything. Only then does it have a revision of its own. */
export function hasChanged({ answers }: Success): boolean {
  return answers.some(
    (result) => result.kind === 'put' || (result.kind === 'delete' && result.deleted),
  );
}

/** Pairs each step with its result. */
export function stepsOf({
  call,
  outcome,
}: CompletedOperation): { step: TxnStep; answer: StepResult }[] {
  return branchOf(call, outcome.succeeded).map((step, index) => {
    const answer = outcome.answers[index];
    if (answer === undefined) throw new Error('a step without an answer');
    return { step, answer };
  });
}
