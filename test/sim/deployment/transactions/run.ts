/** A seed of `--transactions`: real clients run random transactions and procedures through all routers, while faults strike. */
import { type Client, connect, type Duration } from '../../../../client/index.ts';
import { hasPackedResponses } from '../../../support/packed-responses.ts';
import { sharingBinding } from '../../../support/sharing-binding.ts';
import { minute } from '../../disaster.ts';
import { evictResponses } from '../../evictions.ts';
import { faults } from '../faults.ts';
import { patch, pathOf } from '../operations.ts';
import type { Choice, Run } from '../run.ts';
import {
  begin,
  end,
  expected,
  forever,
  type Recorded,
  receipts,
  settle,
  writeReceipt,
} from './attempts.ts';
import { checkHistory, type Step } from './checker.ts';
import { callProcedure, Versions } from './procedures.ts';
import { ballast, getStep, keys, listStep, type Mix, Program, valueFor } from './programs.ts';
import { query } from './queries.ts';

/** The faults that leave every member's data intact, and changes of how reads are served. */
const { 'unreadable table': _, 'failing bucket': __, 'short deadlines': ___, ...outages } = faults;
const disturbances: Readonly<Record<string, Choice>> = {
  ...outages,
  'change local reads': {
    weight: 3,
    run: (run, name) => patch(run, name, { local_reads: run.chance(0.7) }),
  },
};

/** Whether concurrent calls share requests. Tests and mutants rely on what the first seeds do without that. */
const isSharing = ({ seed }: Run) => seed > 12 && seed % 2 === 1;

/** Returns the kinds of event that occurred. */
export async function runTransactions(run: Run, name: string): Promise<ReadonlySet<string>> {
  const { fleet, random } = run;
  if (run.hasNodes) await run.send('GET', '/v1/kv/a').then(() => fleet.sleep(10_000));
  const replicas = run.hasNodes ? {} : { replicas: random.pick([[], ['oc', 'apac']]) };
  await run.insist('PUT', pathOf(name), { size: 3, local_reads: run.chance(0.5), ...replicas });
  await fleet.sleep(10_000);

  const recorded: Recorded[] = [];
  if (run.chance(0.35)) await addBallast(run, clientOf(run, name, 0), recorded);
  const versions = new Versions(run, fleet.group(name));
  const changeVersion = async () => versions.change(random.integer(1, 3));
  const hasMixedVersions = run.chance(0.3);
  if (hasMixedVersions) await changeVersion();
  let isRunning = true;
  const repeat = async (pauseMs: number, work: () => Promise<unknown>) => {
    for (; isRunning; await fleet.sleep(random.integer(0, pauseMs))) await work();
  };
  const background = [
    repeat(8_000, () => run.draw(disturbances, name)),
    repeat(4_000, () => compact(run, name)),
    hasMixedVersions && repeat(20_000, changeVersion),
  ];
  const lossRate = random.pick([0, 0.03, 0.15]);
  const isCrowded = !isSharing(run) && run.chance(0.5);
  const mix = {
    lists: random.pick(isCrowded ? [0.7, 1] : [0.1, 0.4, 1, 1]),
    deletes: random.pick([0.2, 0.5]),
    procedures: isCrowded ? 0.95 : random.pick([0, 0.3, 0.9]),
    isCrowded,
    // Tests and mutants rely on what the first seeds do without queries.
    queries: run.seed < 10 ? 0 : random.pick([0, 0.5, 1, 1]),
  };
  // Procedures and queries share no requests.
  if (isSharing(run)) Object.assign(mix, { procedures: 0.1, queries: random.pick([0, 0.2]) });
  const call: typeof transact = (...given) =>
    (run.chance(mix.procedures) ? callProcedure : transact)(...given);
  const clients = Array.from({ length: random.integer(2, 5) }, async () => {
    const db = clientOf(run, name, lossRate);
    const hasBursts = isCrowded || isSharing(run);
    const rounds = (run.isLong ? 40 : 15) / (hasBursts ? 3 : 1);
    for (let count = 0; count < rounds; count++) {
      // Calls that arrive together read each other's pending writes, or conflict.
      const size = hasBursts ? random.integer(4, 12) : run.chance(0.1) ? 4 : 1;
      const together = Array.from({ length: size }, async () => {
        if (isCrowded) await fleet.sleep(random.pick([0, 0, 2, 10, 40]));
        const other = run.chance(0.5) ? get : write;
        await (run.chance(0.25) ? other : call)(run, db, recorded, mix);
      });
      await Promise.all(together);
      await fleet.sleep(random.pick([0, 0, 50, 300, 2_000]));
    }
  });
  await Promise.all(clients);
  isRunning = false;
  await Promise.all(background);
  await run.finishBackground();
  versions.upgradeAll();
  await resendLate(run, name, (db) => call(run, db, recorded, mix, '10m'));
  await fleet.sleep(5 * minute);

  const invoked = run.ledger.now();
  const { items } = await clientOf(run, name, 0).list({ prefix: '' });
  const data = items.filter(({ key }) => !key.startsWith(receipts));
  const steps = [listStep('', 'z', undefined, data)];
  const audit = { name: 'the final list', steps, invoked, completed: run.ledger.now() };
  const group = fleet.group(name);
  if ([...group.running].some(({ slot }) => hasPackedResponses(group.sql(slot))))
    run.events.add('packed responses');
  checkHistory([...settle(run, recorded, items), audit]);
  return run.events;
}

async function addBallast(run: Run, db: Client, recorded: Recorded[]): Promise<void> {
  for (const part of [ballast.slice(0, 100), ballast.slice(100)]) {
    const attempt = begin(run, recorded);
    attempt.steps = part.map((key) => ({ type: 'put', key, value: '' }));
    await db.transaction((tx) => {
      for (const key of part) tx.put(key, '');
      writeReceipt(run, tx, attempt);
    });
    end(run, attempt, true);
  }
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
  // A gateway may drop the request for a turn.
  const dropsTurns = run.chance(0.2);
  const fetch = async (url: string, init: RequestInit) => {
    if (outageMs > 0 && cutUntilMs === 0 && new Headers(init.headers).has('idempotency-key')) {
      cutUntilMs = Date.now() + outageMs;
      if (run.chance(0.7)) run.inBackground(run.exchange(url, { ...init, signal: null }));
    }
    if (Date.now() < cutUntilMs) throw new Error('connection lost');
    const headers = new Headers(init.headers);
    if (dropsTurns) headers.set('prefer', headers.get('prefer')?.replace(/turn[^,]*/g, '') ?? '');
    const send = () => run.exchange(url, { ...init, headers, signal: null });
    // This request arrives after its resend.
    if (run.chance(lossRate / 3)) {
      run.inBackground(run.fleet.sleep(run.random.integer(0, 3_000)).then(send));
      throw new Error('connection lost');
    }
    const sent = send();
    run.inBackground(sent);
    const { response, body } = await sent;
    const isLost = response === null || run.chance(lossRate);
    if (url.endsWith('/v1/batch') && String(init.body).includes(receipts))
      run.events.add(isLost ? 'lost batch of commits' : 'batch of commits');
    if (isLost) throw new Error('connection lost');
    const turn = response.headers.get('kv-turn');
    if (turn) run.events.add(`turn ${turn}`);
    if (response.ok && String(init.body).includes('"guard"'))
      run.events.add(`guard ${body.includes('"succeeded":true') ? 'held' : 'failed'}`);
    if (response.ok && String(init.body).includes('"count"')) run.events.add('long list');
    if (url.includes('/procedure') && headers.get('prefer')?.includes('resend-age') && response.ok)
      run.events.add(`resent procedure: ${body.includes('declined') ? 'declined' : 'result'}`);
    if (cutUntilMs > 0 && outageMs > 90_000 && response.ok) run.events.add('late resend ok');
    if (/follower|learner/.test(response.headers.get('kv-served-by') ?? ''))
      run.events.add('read at a follower');
    return new Response(body, response);
  };
  const binding = isSharing(run) ? sharingBinding(fetch) : { fetch };
  const store = { ...binding, cacheKey: [run, name], procedures: { fetch } };
  return connect(store, {
    tenant: name,
    token: 'secret',
    breaker: false,
    onEvent(event) {
      const [reason] = /changed|expired|compacted/.exec(Object(event).error?.message) ?? [];
      if (reason) run.events.add(`restart: ${reason}`);
      if (event.type === 'procedure') run.events.add(`procedure ${event.state}: ${event.cause}`);
    },
  });
}

async function compact(run: Run, name: string): Promise<void> {
  const { revision } = await run.send('GET', `/t/${name}/v1/kv/none`);
  if (revision > 0) await run.send('POST', `/t/${name}/v1/compact`, { revision });
}

/** An ordinary read, which must agree with the transactions too. */
async function get(run: Run, db: Client, recorded: Recorded[], mix: Mix): Promise<void> {
  const [attempt, key] = [begin(run, recorded), run.random.pick(keys)];
  if (mix.queries > 0 && run.chance(mix.queries)) {
    const steps: Step[] = [];
    return query(run, db, steps, 1).then(
      () => {
        Object.assign(attempt, { steps, completed: run.ledger.now() });
      },
      (error) => void expected(error),
    );
  }
  await db.get(key).then((item) => {
    attempt.steps = [getStep(key, item)];
    attempt.completed = run.ledger.now();
  }, expected);
}

/** A write without comparisons, which no procedure can predict. */
async function write(run: Run, db: Client, recorded: Recorded[], mix: Mix): Promise<void> {
  const [attempt, key] = [begin(run, recorded), run.random.pick(keys)];
  const value = valueFor(run, mix, key);
  const ttlMs = run.random.pick([0, 0, 100, 300]) || undefined;
  const isDelete = run.chance(mix.deletes);
  attempt.steps = [isDelete ? { type: 'delete', key } : { type: 'put', key, value, ttlMs }];
  const put = { type: 'put', key, value, ...(ttlMs && { ttl: `${ttlMs}ms` as const }) } as const;
  const receipt = { type: 'put', key: receipts + attempt.name, value: '1' } as const;
  const then = [isDelete ? ({ type: 'delete', key } as const) : put, receipt];
  const error = await db.txn({ then }, { once: run.chance(0.5) }).then(() => undefined, expected);
  end(run, attempt, true, error);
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
          // The caller dies, perhaps while it holds a turn.
          if (attempts.length > 1 && run.chance(0.03)) await new Promise(() => {});
          if (mayWrite) writeReceipt(run, tx, attempt);
        } finally {
          attempt.completed = run.ledger.now();
        }
      },
      { timeout },
    )
    .catch(expected);
  end(run, attempts.at(-1) as Recorded, mayWrite, error ?? undefined);
}
