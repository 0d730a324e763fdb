/** The simulated application: its procedures and tasks, and the random transactions that schedule them. */
import {
  type CallContext,
  type Client,
  connect,
  type FailedCall,
  NonRetryableError,
  procedure,
  type QuorateError,
  type Schedulable,
  type TaskContext,
  type Transaction,
  task,
} from '../../../../client/index.ts';
import type { Planner } from '../../../../src/common/protocol/procedures.ts';
import { baseRulesVersion } from '../../../../src/kv/common/rules-versions.ts';
import { thisCode } from '../../../../src/node-do/platform.ts';
import { Listing } from '../../../../src/router/procedures/listing.ts';
import type { Cluster, Instance } from '../../cluster.ts';
import { TaskInstance } from '../../task-objects.ts';
import { type Run, Violation } from '../run.ts';
import { expected } from '../transactions/attempts.ts';
import { checkTaskStart, type Started, type Step, type Target, type TaskRun } from './checker.ts';

export const receipts = 'done/';

/** The functions `doomed…` have only the behaviors that never succeed. */
const passing = ['succeeds', 'succeeds', 'throws once', 'schedules'] as const;
const failing = [
  'throws',
  'returns an error',
  'throws for good',
  'crashes',
  'hangs',
  'ignores its signal',
] as const;

export interface Input {
  readonly call: number;
  readonly behavior: (typeof passing | typeof failing)[number];
}

export interface Timing {
  readonly afterMs: number;
  /** Whether the call has `at` instead of `after`. */
  readonly isExact?: boolean;
  readonly everyMs?: number;
  readonly keeps?: boolean;
}

/** One run of a callback. */
export interface Plan {
  readonly number: number;
  readonly plannedAtMs: number;
  readonly steps: Step[];
}

/** What a client has learned about one transaction or call. */
export interface Report {
  readonly plans: readonly Plan[];
  /** The number of the plan that has committed. */
  readonly outcome: number | 'not-applied' | 'unknown';
}

export type Work = (tx: Transaction, plan: Plan) => unknown;
export type Version = 'last release' | 'without the functions';

interface Place {
  readonly group: Cluster;
  readonly instance: Instance | TaskInstance;
}

export const targetOf = (name: string, id: string): Target => ({
  function: name,
  id,
  isTask: /task/i.test(name),
});

const never = () => new Promise<never>(() => {});

export class Application {
  readonly plans = new Map<number, Plan>();
  readonly reports: Report[] = [];
  readonly taskRuns: TaskRun[] = [];
  /** Every attempt of a scheduled call. */
  readonly starts: Started[] = [];
  /** The slots that run other code, in every group. */
  readonly versions = new Map<number, Version>();
  /** The tenants whose calls may run. */
  readonly homes = new Set<string>();
  /** While this is false, no call schedules another. */
  isActive = true;
  /** Whether the doomed functions succeed. */
  isRepaired = false;
  /** The share of the task objects' alarms, batches and reports that are late or lost. */
  mishapRate = 0;
  private readonly run: Run;
  private readonly functions: Record<string, Schedulable<Input>>;
  private readonly works = new Map<number, (tx: Transaction) => Promise<number>>();
  private readonly change = procedure('change', (tx, id: number) => this.works.get(id)?.(tx) ?? 0);
  private readonly listing: Listing;
  private readonly odds: { readonly repeats: number; readonly dooms: number };
  /** Where the current scheduled procedure runs. A planner calls the function before it first awaits anything. */
  private place: Place | undefined;

  constructor(run: Run) {
    this.run = run;
    this.odds = { repeats: run.random.pick([0, 0.2]), dooms: run.random.pick([0, 0.05, 0.15]) };
    const onFailure = procedure('report', (tx, { id, input }: FailedCall<Input>) => {
      const failed = this.starts.find(({ call }) => call === input.call) ?? targetOf('unknown', id);
      this.begin(tx).steps.push({ ...failed, type: 'report', call: input.call });
    });
    const doomed = { attempts: 2, timeout: '5s', onFailure } as const;
    const procedureOf = (name: string, options = {}) =>
      procedure(name, (tx, input: Input, context) => this.apply(name, tx, input, context), options);
    const taskOf = (name: string, options = {}) =>
      task(name, (input: Input, context) => this.perform(name, input, context), options);
    this.functions = {
      procedure: procedureOf('procedure'),
      task: taskOf('task', { timeout: '5s', concurrency: run.random.pick([1, 3, 128]) }),
      doomedProcedure: procedureOf('doomedProcedure', doomed),
      doomedTask: taskOf('doomedTask', doomed),
    };
    this.listing = new Listing([this.change, ...Object.values(this.functions)]);
    run.fleet.onNewGroup = (group) => this.deployTo(group);
  }

  /** Runs `work` as a transaction or a procedure, and records what the client learns. Returns whether it has committed. */
  async commit(db: Client, work: Work): Promise<boolean> {
    const { run } = this;
    const plans: Plan[] = [];
    const callback = async (tx: Transaction) => {
      const plan = this.begin(tx);
      plans.push(plan);
      await work(tx, plan);
      return plan.number;
    };
    const [id, kind] = [run.uniqueNumber(), run.random.pick(['transaction', 'procedure'])];
    const options = { timeout: run.random.pick(['2s', '10s', '30s'] as const) };
    this.works.set(id, callback);
    const sent =
      kind === 'procedure' ? this.change(db, id, options) : db.transaction(callback, options);
    const result = await sent.catch((error: QuorateError) =>
      /^tenant-replaced|cannot run a function/.test(error.message) ? error : expected(error),
    );
    const isOk = typeof result === 'number';
    this.reports.push({ plans, outcome: isOk ? result : result.outcome });
    run.events.add(isOk ? `${kind} committed` : `${result.code}, ${result.outcome}`);
    run.log(`${kind} ${JSON.stringify(plans)}: ${isOk ? result : result.message}`);
    return isOk;
  }

  /** Reads, schedules and cancels calls, most of which share a few IDs. */
  readonly randomWork: Work = async (tx, plan) => {
    const { run, odds } = this;
    const { random } = run;
    const anyKind = () => random.pick(['procedure', 'task']);
    const shared = () => targetOf(anyKind(), random.pick(['a', 'b', 'c']));
    const own = (name: string) => targetOf(name, `own-${run.uniqueNumber()}`);
    if (run.chance(0.4)) await contend(tx);
    if (run.chance(0.3)) {
      const target = shared();
      const found = await tx.scheduled(this.functionOf(target), target.id);
      plan.steps.push({ ...target, type: 'read', call: found?.input.call ?? null });
    }
    for (let count = random.integer(1, 3); count > 0; count--) {
      const afterMs = random.pick([0, 0, 0, 100, 1_000, 3_000, 10_000, 60_000]);
      const timing = { afterMs, isExact: run.chance(0.4) };
      if (run.chance(0.15)) this.cancel(tx, plan, shared());
      else if (run.chance(odds.dooms)) {
        const target = own(random.pick(['doomedProcedure', 'doomedTask']));
        this.schedule(tx, plan, target, random.pick(failing), timing);
      } else if (run.chance(0.4))
        this.schedule(tx, plan, own(anyKind()), random.pick(passing), timing);
      else {
        const everyMs = run.chance(odds.repeats) ? random.pick([7_000, 30_000]) : 0;
        // Exact periods have one phase, and may have begun in the past.
        const onGrid = everyMs > 0 && timing.isExact && run.chance(0.7);
        const gridMs = -(Date.now() % everyMs) + everyMs * random.pick([-3, 0, 0, 1]);
        const options = {
          ...timing,
          ...(onGrid && { afterMs: gridMs }),
          everyMs,
          keeps: run.chance(0.3),
        };
        this.schedule(tx, plan, shared(), random.pick(passing), options);
      }
    }
  };

  schedule(
    tx: Transaction,
    plan: Plan,
    target: Target,
    behavior: Input['behavior'],
    { afterMs, isExact = false, everyMs = 0, keeps = false }: Timing,
  ): void {
    const [call, earliestMs] = [this.run.uniqueNumber(), Date.now() + afterMs];
    const options = {
      id: target.id,
      ifExists: keeps ? 'keep' : 'replace',
      ...(everyMs > 0 && { every: `${everyMs}ms` as const }),
    } as const;
    const time = isExact ? { at: earliestMs } : { after: `${afterMs}ms` as const };
    tx.schedule(this.functionOf(target), { call, behavior }, { ...options, ...time });
    plan.steps.push({ ...target, type: 'add', call, earliestMs, isExact, everyMs, keeps });
  }

  cancel(tx: Transaction, plan: Plan, target: Target): void {
    tx.cancel(this.functionOf(target), target.id);
    plan.steps.push({ ...target, type: 'cancel' });
  }

  /** Sends each request to any router. `lossRate` is the share of responses that are lost. */
  clientOf(name: string, lossRate = 0): Client {
    const { run } = this;
    const options = { tenant: name, token: 'secret', breaker: false } as const;
    return connect(this.storeOf(run.ledger.current(name).holder ?? name, lossRate), options);
  }

  private storeOf(id: string, lossRate: number) {
    const { run } = this;
    const fetchAt = (storeId?: string) => async (url: string, init: RequestInit) => {
      const send = () =>
        run.exchange(url, { ...init, signal: null }, undefined, undefined, storeId);
      // This request arrives after its resend.
      if (run.chance(lossRate / 3)) {
        run.inBackground(run.fleet.sleep(run.random.integer(0, 3_000)).then(send));
        throw new Error('connection lost');
      }
      const sent = send();
      run.inBackground(sent);
      const { response, body } = await sent;
      if (response === null || run.chance(lossRate)) throw new Error('connection lost');
      return new Response(body, response);
    };
    const embedded = { cacheKey: [run, id], procedures: { fetch: fetchAt(id) } };
    return { ...embedded, fetch: fetchAt() };
  }

  private functionOf(target: Target): Schedulable<Input> {
    return this.functions[target.function] as Schedulable<Input>;
  }

  private deployTo(group: Cluster): void {
    const { versions, listing } = this;
    group.codeOf = (slot) =>
      versions.get(slot) === 'last release' ? { ...thisCode, rules: baseRulesVersion } : thisCode;
    const hasMishap = (event: string) => {
      const isHit = this.mishapRate > 0 && this.run.chance(this.mishapRate);
      if (isHit) this.run.events.add(event);
      return isHit;
    };
    Object.assign(group.taskObjects, {
      alarmDelayMs: () => (hasMishap('late alarm') ? this.run.random.pick([1_500, 60_000]) : 1),
      refuses: () => hasMishap('task object refuses'),
      losesBatch: () => hasMishap('batch lost'),
      losesReport: () => hasMishap('report lost'),
    });
    group.plannerOf = ({ slot }, name) =>
      versions.get(slot) === 'without the functions' ? undefined : listing.planners.get(name);
    group.functionOf = (instance, name) => {
      if (versions.get(instance.slot) === 'without the functions') return undefined;
      const place = { group, instance };
      const listed = listing.functionOf(name, { env: place, open: () => ({ fetch: never }) });
      if (!listed || listed.isTask) return listed;
      const plannerFor: typeof listed.plannerFor = (attempt): Planner => {
        const planner = listed.plannerFor(attempt);
        return (call, view) => {
          this.place = place;
          return planner(call, view);
        };
      };
      return { ...listed, plannerFor };
    };
  }

  private begin(tx: Transaction): Plan {
    const plan = { number: this.run.uniqueNumber(), plannedAtMs: Date.now(), steps: [] };
    this.plans.set(plan.number, plan);
    tx.put(receipts + plan.number, 1);
    return plan;
  }

  /** Returns the name that the group has, or once had. */
  private tenantOf(group: string): string | undefined {
    const { names, ledger } = this.run;
    return names.find((name) => ledger.statesOf(name).some(({ holder }) => holder === group));
  }

  private start(name: string, { call }: Input, context: CallContext, place: Place): Started {
    const { run } = this;
    const { tenant: group } = place.group;
    const scheduledAtMs = context.scheduledAt.getTime();
    const { attempt, skippedPeriods } = context;
    const times = { scheduledAtMs, startMs: Date.now() };
    const started = { ...targetOf(name, context.id), call, ...times, attempt, skippedPeriods };
    const text = run.log(
      `${group}/${place.instance.slot} starts attempt ${context.attempt} of ${JSON.stringify(started)}`,
    );
    if (!this.homes.has(context.tenant) || this.tenantOf(group) !== context.tenant)
      run.fail(new Violation(`a copy has run a call as the tenant ${context.tenant}: ${text}`));
    this.starts.push(started);
    return started;
  }

  /** Throws or crashes its object, if that is the call's behavior. Otherwise returns the behavior. */
  private async misbehave({ behavior }: Input, { attempt }: CallContext, place: Place) {
    if (this.isRepaired) return 'succeeds';
    this.run.events.add(`a call ${behavior}`);
    const isTask = place.instance instanceof TaskInstance;
    if (behavior === 'returns an error' && isTask) return behavior;
    if (
      behavior === 'throws' ||
      behavior === 'returns an error' ||
      (behavior === 'throws once' && attempt === 1)
    )
      throw new Error('planned');
    if (behavior === 'throws for good') throw new NonRetryableError('planned');
    if (behavior !== 'crashes') return behavior;
    if (place.instance instanceof TaskInstance) place.instance.stop();
    else if (!place.instance.isStopped) place.group.stop(place.instance.slot, 'crash');
    return never();
  }

  private async apply(name: string, tx: Transaction, input: Input, context?: CallContext) {
    const place = this.place as Place;
    const started = this.start(name, input, context as CallContext, place);
    const plan = this.begin(tx);
    plan.steps.push({ ...started, type: 'run' });
    const behavior = await this.misbehave(input, context as CallContext, place);
    if (behavior === 'hangs' || behavior === 'ignores its signal') await never();
    if (behavior === 'schedules' && this.isActive) await this.randomWork(tx, plan);
    else if (this.run.chance(0.3)) await contend(tx);
  }

  /** A task outlives its instance until its signal is aborted, as it can in an object that has been superseded. */
  private async perform(name: string, input: Input, context: TaskContext): Promise<unknown> {
    const { run } = this;
    const { signal, idempotencyKey, tenant } = context;
    const place: Place = Object(context.env);
    const { group, instance } = place;
    const started = this.start(name, input, context, place);
    const own = { ...started, group: group.tenant, idempotencyKey };
    const record: TaskRun = { ...own, endMs: Infinity, hasSucceeded: false };
    try {
      checkTaskStart(record, this.taskRuns, (other) => this.tenantOf(other) === tenant);
    } catch (error) {
      run.fail(error);
    }
    if (
      this.taskRuns.some((other) => other.idempotencyKey === idempotencyKey && other.hasSucceeded)
    )
      run.events.add('task ran again after a success');
    this.taskRuns.push(record);
    const work = async () => {
      const behavior = await this.misbehave(input, context, place);
      if (behavior === 'hangs' || behavior === 'ignores its signal') await never();
      if (behavior === 'returns an error') return false;
      for (const _ of ['first fetch', 'second fetch']) {
        if (!instance.isStopped && !run.hasNodes) group.countCall(instance.meter, 'external');
        await run.fleet.sleep(run.random.pick([10, 100, 1_500]));
      }
      if (behavior === 'schedules' && this.isActive && !signal.aborted)
        await this.commit(this.clientOf(tenant), this.randomWork);
      return true;
    };
    const aborted = new Promise<false>((resolve) =>
      signal.addEventListener('abort', () => resolve(false)),
    );
    try {
      record.hasSucceeded = await Promise.race([work(), aborted]);
    } finally {
      record.endMs = Date.now();
    }
    if (record.hasSucceeded) return undefined;
    return input.behavior === 'ignores its signal' ? never() : new Error('planned');
  }
}

/** Makes the transaction conflict with others. */
async function contend(tx: Transaction): Promise<void> {
  tx.put('busy', Number((await tx.get('busy'))?.text() ?? 0) + 1);
}
