/**
 * A seed of `--transactions`: real clients run random transactions through all routers, while faults strike.
 *
 * Each attempt that writes also writes a receipt of its own. In the end, the receipts show which attempts have
 * committed, how often and in which order, even if no client has learned it.
 */
import {
  type Client,
  Conflict,
  connect,
  type Duration,
  type Item,
  QuorateError,
} from '../../../../client/index.ts';
import { hasPackedResponses } from '../../../support/packed-responses.ts';
import { minute } from '../../disaster.ts';
import { evictResponses } from '../../evictions.ts';
import { faults } from '../faults.ts';
import type { Moment } from '../ledger.ts';
import { patch, pathOf } from '../operations.ts';
import { type Choice, type Run, Violation } from '../run.ts';
import { type Attempt, checkHistory, type Step } from './checker.ts';
import { getStep, keys, listStep, type Mix, Program } from './programs.ts';

/** The prefix of the receipts, which no program reads. */
const receipts = 'done/';
const forever: Moment = { order: Infinity, ms: Infinity };

/** The faults that leave every member's data intact, and changes of how reads are served. */
const { 'unreadable table': _, 'failing bucket': __, 'short deadlines': ___, ...outages } = faults;
const disturbances: Readonly<Record<string, Choice>> = {
  ...outages,
  'change local reads': {
    weight: 3,
    run: (run, name) => patch(run, name, { local_reads: run.chance(0.7) }),
  },
};

/** These errors mean that the client has built a wrong request, or has misjudged the service. */
const unexpectedCodes =
  /^(invalid-value|bad-request|key-not-found|tenant-replaced|server-too-old|compacted|future-revision|idempotency-mismatch)$/;

interface Recorded {
  readonly name: string;
  readonly invoked: Moment;
  steps: readonly Step[];
  completed: Moment;
  /** What the client was told. A read, and an attempt that was repeated, are `not-applied`. */
  outcome: 'committed' | 'not-applied' | 'unknown';
  isExceeded?: boolean;
  existing?: string;
}

/** Returns the kinds of event that occurred. */
export async function runTransactions(run: Run, name: string): Promise<ReadonlySet<string>> {
  const { fleet, random } = run;
  if (run.hasNodes) await run.send('GET', '/v1/kv/a').then(() => fleet.sleep(10_000));
  const replicas = run.hasNodes ? {} : { replicas: random.pick([[], ['oc', 'apac']]) };
  await run.insist('PUT', pathOf(name), { size: 3, local_reads: run.chance(0.5), ...replicas });
  await fleet.sleep(10_000);

  const recorded: Recorded[] = [];
  let isRunning = true;
  const repeat = async (pauseMs: number, work: () => Promise<unknown>) => {
    for (; isRunning; await fleet.sleep(random.integer(0, pauseMs))) await work();
  };
  const background = [
    repeat(8_000, () => run.draw(disturbances, name)),
    repeat(4_000, () => compact(run, name)),
  ];
  const lossRate = random.pick([0, 0.03, 0.15]);
  const mix = { lists: random.pick([0.1, 0.4, 1, 1]), deletes: random.pick([0.2, 0.5]) };
  const clients = Array.from({ length: random.integer(2, 5) }, async () => {
    const db = clientOf(run, name, lossRate);
    for (let count = 0; count < (run.isLong ? 40 : 15); count++) {
      await (run.chance(0.15) ? get : transact)(run, db, recorded, mix);
      await fleet.sleep(random.pick([0, 0, 50, 300, 2_000]));
    }
  });
  await Promise.all(clients);
  isRunning = false;
  await Promise.all(background);
  await run.finishBackground();
  await resendLate(run, name, (db) => transact(run, db, recorded, mix, '10m'));
  await fleet.sleep(5 * minute);

  const invoked = run.ledger.now();
  const { items } = await clientOf(run, name, 0).list({ prefix: '' });
  const data = items.filter(({ key }) => !key.startsWith(receipts));
  const steps = [listStep('', 'z', undefined, data)];
  const audit = { name: 'the final list', steps, invoked, completed: run.ledger.now() };
  const group = fleet.group(name);
  if ([...group.running].some(({ slot }) => hasPackedResponses(group.sql(slot))))
    run.events.add('packed responses');
  const byKey = new Map(items.map((item) => [item.key, item]));
  checkHistory([
    ...recorded.map((one) => settled(run, one, byKey.get(receipts + one.name))),
    audit,
  ]);
  return run.events;
}

/** Each commit is followed by a long silence. Meanwhile, faults strike, and the tenant may forget its responses. */
async function resendLate(run: Run, name: string, work: (db: Client) => Promise<void>) {
  const { fleet, random } = run;
  const clients = Array.from({ length: 12 }, async () => {
    await fleet.sleep(random.integer(0, 4 * minute));
    await work(clientOf(run, name, 0, random.pick([20, 50, 100, 200]) * 1_000));
  });
  for (let round = 0; round < 5; round++) {
    await fleet.sleep(random.integer(0, 2 * minute));
    if (run.chance(0.3)) run.inBackground(run.draw(disturbances, name));
    if (run.chance(0.6))
      await evictResponses(fleet.group(name), () => run.send('GET', `/t/${name}/v1/kv/none`));
  }
  await Promise.all(clients);
  await run.finishBackground();
}

/**
 * Sends each request to any router. `lossRate` is the share of responses that are lost. With `outageMs`, the
 * connection breaks for that long, just before or after the first commit arrives.
 */
function clientOf(run: Run, name: string, lossRate: number, outageMs = 0): Client {
  let cutUntilMs = 0;
  const fetch = async (url: string, init: RequestInit) => {
    if (outageMs > 0 && cutUntilMs === 0 && new Headers(init.headers).has('idempotency-key')) {
      cutUntilMs = Date.now() + outageMs;
      if (run.chance(0.7)) run.inBackground(run.exchange(url, { ...init, signal: null }));
    }
    if (Date.now() < cutUntilMs) throw new Error('connection lost');
    const sent = run.exchange(url, { ...init, signal: null });
    run.inBackground(sent);
    const { response, body } = await sent;
    if (response === null || run.chance(lossRate)) throw new Error('connection lost');
    if (cutUntilMs > 0 && outageMs > 90_000 && response.ok) run.events.add('late resend ok');
    if (/follower|learner/.test(response.headers.get('kv-served-by') ?? ''))
      run.events.add('read at a follower');
    return new Response(body, response);
  };
  return connect(
    { fetch },
    {
      tenant: name,
      token: 'secret',
      breaker: false,
      onEvent(event) {
        const [reason] = /changed|expired|compacted/.exec(Object(event).error?.message) ?? [];
        if (reason) run.events.add(`restart: ${reason}`);
      },
    },
  );
}

async function compact(run: Run, name: string): Promise<void> {
  const { revision } = await run.send('GET', `/t/${name}/v1/kv/none`);
  if (revision > 0) await run.send('POST', `/t/${name}/v1/compact`, { revision });
}

function begin(run: Run, recorded: Recorded[]): Recorded {
  const invoked = run.ledger.now();
  const name = String(run.uniqueNumber());
  const attempt: Recorded = {
    name,
    invoked,
    steps: [],
    completed: run.ledger.now(),
    outcome: 'not-applied',
  };
  recorded.push(attempt);
  return attempt;
}

/** An ordinary read, which must agree with the transactions too. */
async function get(run: Run, db: Client, recorded: Recorded[]): Promise<void> {
  const [attempt, key] = [begin(run, recorded), run.random.pick(keys)];
  await db.get(key).then((item) => {
    attempt.steps = [getStep(key, item)];
    attempt.completed = run.ledger.now();
  }, expected);
}

async function transact(
  run: Run,
  db: Client,
  recorded: Recorded[],
  mix: Mix,
  timeout: Duration = run.random.pick(['2s', '10s', '30s']),
): Promise<void> {
  const mayWrite = run.chance(0.65);
  const attempts: Recorded[] = [];
  const error = await db
    .transaction(
      async (tx) => {
        const attempt = begin(run, recorded);
        attempts.push(attempt);
        const program = new Program(run, tx, mix);
        // Even an attempt that fails must have seen one state, which existed while it ran.
        attempt.steps = program.steps;
        attempt.completed = forever;
        try {
          await program.execute(mayWrite);
          if (mayWrite && run.chance(0.5)) tx.put(receipts + attempt.name, 1);
          else if (mayWrite) tx.increment(receipts + attempt.name);
        } finally {
          attempt.completed = run.ledger.now();
        }
      },
      { timeout },
    )
    .catch(expected);
  const last = attempts.at(-1) as Recorded;
  const outcome = error ? error.outcome : mayWrite ? 'committed' : 'not-applied';
  const isExceeded = error?.code === 'counter-limit' && outcome === 'not-applied';
  const existing = error instanceof Conflict ? error.details.key : undefined;
  Object.assign(last, { outcome, isExceeded, existing });
  if (outcome === 'committed' || isExceeded || existing) last.completed = run.ledger.now();
  run.events.add(error ? error.code : mayWrite ? 'committed' : 'read');
  run.log(`attempt ${last.name}: ${error?.message ?? 'ok'} ${JSON.stringify(last.steps)}`);
}

function expected(error: unknown): QuorateError {
  if (error instanceof QuorateError && !unexpectedCodes.test(error.code)) return error;
  throw error;
}

/** Compares what the client was told with the attempt's receipt. */
function settled(run: Run, attempt: Recorded, receipt: Item | undefined): Attempt {
  const { name, outcome } = attempt;
  if (outcome === (receipt ? 'not-applied' : 'committed') || (receipt?.version ?? 1) > 1)
    throw new Violation(
      `attempt ${name} was reported as ${outcome}, but has committed ${receipt?.version ?? 0} times`,
    );
  if (outcome === 'unknown')
    run.events.add(`unknown, and ${receipt ? 'committed' : 'not applied'}`);
  const completed = receipt && outcome === 'unknown' ? forever : attempt.completed;
  return { ...attempt, completed, revision: receipt?.revision };
}
