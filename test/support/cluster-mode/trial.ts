/**
 * Runs clients and watches at all processes of a cluster, and injects one fault. A trial throws unless the
 * history is linearizable and each watch has received each revision once, in order.
 */
import { deepStrictEqual, ok } from 'node:assert';
import { setTimeout as sleep } from 'node:timers/promises';
import { isCompleted } from '../../../cli/linearizability/history.ts';
import { connect } from '../../../client/index.ts';
import { Gateway } from '../gateway.ts';
import { NodesLoad } from '../nodes-load.ts';
import { waits } from '../waits.ts';
import { type Cluster, withCluster } from './cluster.ts';

export interface Trial {
  /** `kill` and `freeze` hit the process of the leader and the plain object. A killed process stays dead. */
  readonly fault: 'kill' | 'freeze' | { readonly storageDelayMs: number };
  /** How many of the three members run in that process. */
  readonly members: 1 | 2;
}

export interface Result {
  readonly before: Period;
  readonly during: Period;
  /** Whether Quorate acknowledged a new write before workerd had moved the plain object. */
  readonly isQuorateFirst: boolean;
  readonly operations: number;
  readonly revisions: number;
}

export interface Period {
  readonly elections: number;
  readonly quorate: Writes;
  readonly plain: Writes;
}

interface Writes {
  /** The longest time without an acknowledgment. */
  readonly gapMs: number;
  readonly latenciesMs: readonly number[];
  readonly failures: number;
}

const probeEveryMs = 500;
const calmMs = 5_000;
const slowMs = 20_000;

export const runTrial = (trial: Trial) => withCluster((cluster) => run(cluster, trial));

async function run({ hosts, slowStorage }: Cluster, { fault, members }: Trial): Promise<Result> {
  const [victim, second, survivor] = hosts;
  const placement = [victim, members === 2 ? victim : second, survivor];
  const checkPlacement = async () => {
    for (const [at, host] of placement.entries())
      ok(await host.claim(at + 1), 'a member has moved');
    ok(await victim.claim('plain'), 'the plain object has moved');
  };
  const gateway = new Gateway(survivor.url);
  const plainGateway = new Gateway(`${survivor.url}/plain`);
  const term = async () => Math.max(...(await gateway.status()).members.map((m) => m.term ?? 0));
  /** Returns the term in which member 1 leads. */
  async function leadFromVictim(): Promise<number> {
    let leaderTerm = 0;
    await until('member 1 leads', async () => {
      const { members } = await gateway.status();
      leaderTerm = members[0]?.term ?? 0;
      if (members.every((m) => m.leaderPlace === 1 && m.term === leaderTerm)) return true;
      await gateway.send('POST', '/v1/leader?timeout=5s', '{"to":1}');
      return false;
    });
    return leaderTerm;
  }
  await checkPlacement();
  await until('the group exists', () => gateway.range({ key: 'a' }).then(Boolean, () => false));

  const urls = hosts.map(({ url }) => url);
  const ending = new AbortController();
  // The first watch starts at the victim, and has to reconnect. The routers resume the others.
  const watches = [urls, second.url, survivor.url].map((at) => watchAll(at, ending.signal));
  const load = new NodesLoad(urls, 3_000);
  const quorate = new Probe((key) => load.write(gateway, key, key));
  const plain = new Probe(async (key) => (await plainGateway.put(key, key)).acknowledged);
  const bothWrite = (sinceMs = performance.now()) =>
    until('both stores write', () =>
      [quorate, plain].every((p) => p.firstAfter(sinceMs) < Infinity),
    );

  async function observe(firstTerm: number, work: () => Promise<unknown>): Promise<Period> {
    const sinceMs = performance.now();
    await work();
    const writes = { quorate: quorate.since(sinceMs), plain: plain.since(sinceMs) };
    return { ...writes, elections: (await term()) - firstTerm };
  }

  try {
    await bothWrite();
    // workerd's takeover depends on when the victim last renewed its lease, so the fault's time varies.
    const before = await observe(await term(), () => sleep(calmMs * (1 + Math.random())));
    await checkPlacement();
    let faultMs = 0;
    const during = await observe(await leadFromVictim(), async () => {
      if (typeof fault === 'object') slowStorage(fault.storageDelayMs);
      else victim.signal(fault === 'kill' ? 'SIGKILL' : 'SIGSTOP');
      faultMs = performance.now();
      await (typeof fault === 'object' ? sleep(slowMs) : bothWrite());
      // The old leader now starts in another process, which might disturb the new one.
      await sleep(3_000);
    });
    if (typeof fault === 'object') slowStorage(-fault.storageDelayMs);
    // A frozen process wakes up with waiting requests, and with an instance that believes it leads.
    victim.signal('SIGCONT');
    await sleep(2_000);
    await bothWrite();
    await until('the history is long enough', () => load.history.operations.length > 100);
    await Promise.all([quorate.stop(), plain.stop()]);
    await load.finish();

    const { revision } = await gateway.range({ key: 'a' });
    await until('all members have caught up', async () => {
      const status = await gateway.status();
      return status.members.filter((member) => member.revision >= revision).length === 3;
    });
    const stored = new Set((await gateway.all('probe/')).map(({ key }) => String(key)));
    const completed = load.history.operations.filter(isCompleted);
    for (const eventsOf of watches) {
      await until('a watch has caught up', () => (eventsOf().at(-1)?.revision ?? 0) >= revision);
      for (const [at, event] of eventsOf().entries()) deepStrictEqual(event.revision, at + 2);
      for (const { call, outcome } of completed) {
        const [step] = call.success;
        if (step?.kind !== 'put') continue;
        const expected = { revision: outcome.revision, key: step.key, value: step.value };
        deepStrictEqual(eventsOf()[outcome.revision - 2], expected);
        ok(!step.key.startsWith('probe/') || stored.has(step.key), `${step.key} was lost`);
      }
    }
    const isQuorateFirst = quorate.firstAfter(faultMs) < plain.firstAfter(faultMs);
    return {
      before,
      during,
      isQuorateFirst,
      operations: completed.length,
      revisions: revision - 1,
    };
  } catch (error) {
    // On an overloaded machine, slow commits prevent elections (docs/reference/benchmarks.md).
    const { latenciesMs } = plain.since(performance.now() - 10_000);
    console.error(`The plain object's last writes took [${latenciesMs.map(Math.round)}] ms.`);
    throw error;
  } finally {
    ending.abort();
    await Promise.all([quorate.stop(), plain.stop(), load.stop()]);
  }
}

/** Writes new keys at a fixed rate without waiting for responses, so that no client timeout affects an outage. */
class Probe {
  private readonly done: { sentMs: number; doneMs: number; isAcknowledged: boolean }[] = [];
  private readonly sent: Promise<unknown>[] = [];
  private readonly timer: NodeJS.Timeout;

  constructor(write: (key: string) => Promise<boolean>) {
    const send = async (sentMs: number) => {
      const isAcknowledged = await write(`probe/${this.sent.length}`);
      this.done.push({ sentMs, doneMs: performance.now(), isAcknowledged });
    };
    this.timer = setInterval(() => this.sent.push(send(performance.now())), probeEveryMs);
  }

  /** Returns when the first write that was sent after `ms` was acknowledged, or Infinity. */
  firstAfter(ms: number): number {
    return this.done.find((write) => write.isAcknowledged && write.sentMs > ms)?.doneMs ?? Infinity;
  }

  since(ms: number): Writes {
    const all = this.done.filter(({ sentMs }) => sentMs > ms);
    const acknowledged = all.filter(({ isAcknowledged }) => isAcknowledged);
    const times = [...acknowledged.map(({ doneMs }) => doneMs), performance.now()];
    return {
      gapMs: Math.max(...times.map((time, at) => time - (times[at - 1] ?? ms))),
      latenciesMs: acknowledged.map(({ sentMs, doneMs }) => doneMs - sentMs),
      failures: all.length - acknowledged.length,
    };
  }

  async stop(): Promise<void> {
    clearInterval(this.timer);
    await Promise.all(this.sent);
  }
}

/** Returns a function that returns the events so far, or throws the watch's error. */
function watchAll(service: string | string[], signal: AbortSignal) {
  const seen: { revision: number; key: string; value: string | null }[] = [];
  let failure: unknown;
  const follow = async () => {
    for await (const { revision, events } of connect(service).watch({
      prefix: '',
      from: 2,
      signal,
    }))
      for (const event of events)
        seen.push({
          revision,
          key: event.key,
          value: event.type === 'put' ? event.item.text() : null,
        });
  };
  follow().catch((error) => {
    failure = error;
  });
  return () => {
    if (failure) throw failure;
    return seen;
  };
}

async function until(what: string, holds: () => boolean | Promise<boolean>): Promise<void> {
  for (const untilMs = performance.now() + waits.recovery; !(await holds()); await sleep(100))
    ok(performance.now() < untilMs, `timed out waiting until ${what}`);
}
