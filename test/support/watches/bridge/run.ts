/**
 * Runs many watches and puts on one gRPC connection to the bridge, while members fail and the
 * bridge restarts once. Every watch is checked against the whole history.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Bridge, GrpcClient, startBridge } from '../../bridge.ts';
import { readHistory } from '../../changes.ts';
import { restartOneMember } from '../../faults.ts';
import { Gateway } from '../../gateway.ts';
import { memoryOf } from '../../memory.ts';
import { Random } from '../../random.ts';
import { ChangeHistory, EventDescriptions, ScopedWatchChecker, Violations } from './checker.ts';
import { ResumingWatchStream } from './client.ts';
import { allKeys, Load, scopeOf } from './load.ts';
import { Writes } from './writes.ts';

export interface BridgeRun {
  readonly url: string;
  /** Null if the process ID is unknown, in which case its memory is not reported. */
  readonly workerdPid: number | null;
  readonly watches: number;
  /** The number of streams on the connection, which share the watches. */
  readonly streams: number;
  /** The number of puts and transactions. */
  readonly puts: number;
  readonly putsPerSecond: number;
  /** The signal that stops the bridge halfway through, before a new one is started. */
  readonly restart: 'SIGTERM' | 'SIGKILL';
  readonly seed: number;
  /** The time between two faults. Zero disables faults. */
  readonly faultEveryMs: number;
  readonly log: (text: string) => void;
}

export interface BridgeReport {
  readonly violations: readonly string[];
  /** Null if the run was aborted. */
  readonly revisions: number | null;
  readonly putsAcknowledged: number;
  readonly putsPerSecond: number;
  readonly unknown: number;
  readonly unsent: number;
  readonly events: number;
  readonly messages: number;
  readonly fragments: number;
  readonly progress: number;
  readonly faults: number;
  /**
   * The number of streams that ended with the bridge. The next field is the time until every watch
   * was active again.
   */
  readonly resumed: number;
  readonly resumedWithinMs: number;
  /** Memory samples across the run. After the restart, the bridge is a new process. */
  readonly bridgeMiB: readonly (number | null)[];
  readonly workerdMiB: readonly (number | null)[];
}

const samples = 10;
const progressEveryMs = 200;
const logEveryMs = 10_000;
const stalledMs = 60_000;
/** From the second large write on, the event no longer fits in one watch message. */
const largeEveryMax = 1_000;
const largeMin = 4;
const historyWithinMs = 120_000;
const pollMs = 50;
/**
 * Watches of each kind that start after the load has stopped, and read the history through the
 * bridge.
 */
const lateWatches = 20;
/** Like clientv3: no limit on the message size, and a short backoff before reconnecting. */
const channel = {
  'grpc.max_receive_message_length': -1,
  'grpc.initial_reconnect_backoff_ms': 100,
  'grpc.max_reconnect_backoff_ms': 1_000,
};

export async function runBridgeWatches(run: BridgeRun): Promise<BridgeReport> {
  const bridge = await startBridge(run.url);
  const test = new BridgeWatchTest(run, bridge);
  try {
    return await test.run();
  } finally {
    await test.close();
  }
}

class BridgeWatchTest {
  private readonly options: BridgeRun;
  private bridge: Bridge;
  private readonly client: GrpcClient;
  private readonly gateway: Gateway;
  private readonly violations = new Violations();
  private readonly descriptions = new EventDescriptions();
  private readonly writes = new Writes(this.violations);
  private readonly load: Load;
  private readonly streams: ResumingWatchStream[] = [];
  private readonly counts = { faults: 0, resumedWithinMs: 0 };
  private readonly memory = {
    bridgeMiB: [] as (number | null)[],
    workerdMiB: [] as (number | null)[],
  };
  private isWriting = true;

  constructor(options: BridgeRun, bridge: Bridge) {
    this.options = options;
    this.bridge = bridge;
    this.client = new GrpcClient(bridge.address, { ...channel, waitForReady: true });
    this.gateway = new Gateway(options.url);
    const { seed, puts } = options;
    const largeEvery = Math.min(largeEveryMax, Math.floor(puts / largeMin));
    this.load = new Load(this.client, this.writes, { seed, largeEvery });
  }

  async run(): Promise<BridgeReport> {
    const { puts, putsPerSecond, watches, streams } = this.options;
    const first = await this.load.writeUntilAcknowledged();
    // The watches start during the writes, so some begin in the past and have to catch up.
    const isOpening = { now: true };
    const early = this.load.run(Number.POSITIVE_INFINITY, putsPerSecond / 4, () => isOpening.now);
    const checkers = Array.from({ length: watches }, (_, n) =>
      this.checker(`watch ${n}`, n, n % 5 === 4 ? null : first),
    );
    for (let at = 0; at < streams; at += 1)
      this.open(checkers.filter((_, n) => n % streams === at));
    await this.untilServed();
    isOpening.now = false;
    await early;
    const before = this.writes.acknowledgedPuts;
    const startedMs = performance.now();
    const writing = this.load
      .run(puts, putsPerSecond, () => this.hasNoViolations)
      .finally(() => {
        this.isWriting = false;
      });
    await Promise.all([
      this.injectFaults(),
      this.restartInTheMiddle(),
      this.watchMemory(),
      writing,
    ]);
    const putsAcknowledged = this.writes.acknowledgedPuts - before;
    const seconds = (performance.now() - startedMs) / 1_000;
    const last = this.hasNoViolations ? await this.settle(first) : null;
    return this.report({
      revisions: last,
      putsAcknowledged,
      putsPerSecond: Math.round((putsAcknowledged / seconds) * 10) / 10,
    });
  }

  async close(): Promise<void> {
    for (const stream of this.streams) stream.close();
    this.client.close();
    this.gateway.close();
    await this.bridge.stop();
  }

  private get hasNoViolations(): boolean {
    return this.violations.all.length === 0;
  }

  private checker(name: string, n: number, from: number | null): ScopedWatchChecker {
    const { violations, descriptions } = this;
    return new ScopedWatchChecker(name, scopeOf(n), from, { violations, descriptions });
  }

  private untilServed(): Promise<void> {
    return this.until('watches are not served', () => this.sum(({ unserved }) => unserved));
  }

  private open(checkers: readonly ScopedWatchChecker[]): void {
    const fail = (message: string) => this.violations.report(message);
    const stream = new ResumingWatchStream(this.client, checkers, { fail, log: this.options.log });
    this.streams.push(stream);
    stream.open();
  }

  /** Restarts members and requests progress notifications, at random. */
  private async injectFaults(): Promise<void> {
    const { faultEveryMs, seed, puts, log } = this.options;
    const random = new Random(seed);
    for (let ms = progressEveryMs; this.isWriting; ms += progressEveryMs) {
      await sleep(progressEveryMs);
      if (random.next() < 0.3) random.pick(this.streams).requestProgress();
      if (ms % logEveryMs === 0)
        log(
          `${this.load.begun} of ${puts} puts, ${this.events} events told, ` +
            `${this.sum(({ unserved }) => unserved)} watches unserved, ${this.counts.faults} faults, MiB ${JSON.stringify(this.memory)}`,
        );
      if (faultEveryMs === 0 || ms % faultEveryMs >= progressEveryMs) continue;
      await restartOneMember(this.gateway, random);
      this.counts.faults += 1;
    }
  }

  private async restartInTheMiddle(): Promise<void> {
    while (this.isWriting && this.load.begun < this.options.puts / 2) await sleep(pollMs);
    if (!this.isWriting) return;
    const port = Number(this.bridge.address.split(':').at(-1));
    const endedMs = performance.now();
    await this.bridge.stop(this.options.restart);
    this.bridge = await startBridge(this.options.url, [], port);
    await this.until('streams have not noticed', () =>
      count(this.streams, ({ ends }) => ends === 0),
    );
    await this.untilServed();
    this.counts.resumedWithinMs = Math.round(performance.now() - endedMs);
  }

  private async watchMemory(): Promise<void> {
    const { puts, workerdPid } = this.options;
    for (let sample = 0; sample <= samples && this.hasNoViolations;) {
      if (this.isWriting && this.load.begun < (puts * sample) / samples) {
        await sleep(pollMs);
        continue;
      }
      sample += 1;
      this.memory.bridgeMiB.push(memoryOf(this.bridge.pid)?.now ?? null);
      const workerd = workerdPid === null ? null : memoryOf(workerdPid);
      this.memory.workerdMiB.push(workerd?.now ?? null);
    }
  }

  /**
   * Checks that every watch, including the late ones, has received everything. Returns the last
   * revision.
   */
  private async settle(first: number): Promise<number> {
    const last = await this.load.writeUntilAcknowledged();
    const changes = await readHistory(this.gateway, allKeys, last, historyWithinMs);
    const history = new ChangeHistory(changes, this.descriptions);
    this.writes.check(changes.filter(({ revision }) => revision >= first));
    await this.checkAll(this.streams, history, last);
    // Each stream must have ended exactly once, when the bridge restarted.
    for (const { ends } of this.streams)
      if (ends !== 1) this.violations.report(`a stream has ended ${ends} times`);
    if (!this.hasNoViolations) return last;
    const late = Array.from({ length: lateWatches }, (_, n) => {
      const from = first + Math.floor(((last - first) * (n % 7)) / 7);
      return this.checker(`late watch ${n}`, n, from);
    });
    this.open(late);
    await this.untilServed();
    await this.checkAll(this.streams.slice(-1), history, last);
    return last;
  }

  /** A progress notification follows all existing events, so any duplicate has arrived by then. */
  private async checkAll(
    streams: readonly ResumingWatchStream[],
    history: ChangeHistory,
    last: number,
  ): Promise<void> {
    const checkers = streams.flatMap(({ checkers }) => checkers);
    const dues = checkers.map((checker) => ({ checker, due: checker.due(history) }));
    await this.until('watches are not told everything', () =>
      count(dues, ({ checker, due }) => checker.received.length < due.length),
    );
    await this.until('streams are not told how far they have come', () => {
      const behind = streams.filter(({ progressThrough }) => progressThrough < last);
      for (const stream of behind) stream.requestProgress();
      return behind.length;
    });
    for (const { checker, due } of dues) checker.end(due);
  }

  /** Waits until `left` returns zero. Reports a violation if it stops decreasing. */
  private async until(message: string, left: () => number): Promise<void> {
    let least = Number.POSITIVE_INFINITY;
    let sinceMs = performance.now();
    for (let now = left(); now > 0 && this.hasNoViolations; now = left()) {
      if (now < least) {
        least = now;
        sinceMs = performance.now();
      }
      if (performance.now() - sinceMs > stalledMs) this.violations.report(`${now} ${message}`);
      await sleep(pollMs);
    }
  }

  private sum(count: (stream: ResumingWatchStream) => number): number {
    return this.streams.reduce((sum, stream) => sum + count(stream), 0);
  }

  private get events(): number {
    return this.sum(({ checkers }) =>
      checkers.reduce((sum, { received: told }) => sum + told.length, 0),
    );
  }

  private report(
    counted: Pick<BridgeReport, 'revisions' | 'putsAcknowledged' | 'putsPerSecond'>,
  ): BridgeReport {
    const { writes, load, options } = this;
    for (const [reason, times] of load.reasons) options.log(`${times} writes: ${reason}`);
    return {
      violations: this.violations.all,
      ...counted,
      unknown: writes.count('unknown'),
      unsent: writes.count('unsent'),
      events: this.events,
      messages: this.sum(({ messages }) => messages),
      fragments: this.sum(({ fragments }) => fragments),
      progress: this.sum(({ progressCount }) => progressCount),
      resumed: this.sum(({ ends }) => ends),
      ...this.counts,
      ...this.memory,
    };
  }
}

function count<Item>(items: readonly Item[], predicate: (item: Item) => boolean): number {
  return items.filter(predicate).length;
}
