/** Random callbacks over a few keys. Every value that is put is unique. */
import type { Item, Transaction } from '../../../../client/index.ts';
import type { Run } from '../run.ts';
import type { Step } from './checker.ts';
import { query, recordOf } from './queries.ts';

export const keys = ['k/a', 'k/b', 'k/c', 'k/d', 'k/e', 'k/f'];
/** These keys lie among the others. A list that includes them is too long for one comparison for each key. */
export const ballast = Array.from({ length: 130 }, (_, n) => `k/c/${n}`);
const counters = ['n/a', 'n/b'];

/** The shares of a seed's reads and writes. If all seeds mixed them evenly, one comparison would hide the lack of another. */
export interface Mix {
  readonly lists: number;
  /** The share of reads that are queries. If it is not 0, the values are records. */
  readonly queries: number;
  readonly deletes: number;
  /** The share of calls that are procedures. */
  readonly procedures: number;
  /** Whether many calls arrive together, so that procedures list each other's pending writes. */
  readonly isCrowded: boolean;
}

/** Makes random calls of `tx`, and records each in `steps` with its result. */
export class Program {
  readonly steps: Step[] = [];
  private readonly run: Run;
  private readonly tx: Transaction;
  private readonly mix: Mix;

  constructor(run: Run, tx: Transaction, mix: Mix) {
    this.mix = mix;
    this.run = run;
    this.tx = tx;
  }

  /** A procedure must not pause at the leader. */
  async execute(mayWrite: boolean, mayPause = true): Promise<void> {
    const { run } = this;
    const { random, fleet } = run;
    for (let rounds = random.integer(mayWrite ? 0 : 1, 3); rounds > 0; rounds--) {
      // These reads start together, so they see the same buffered writes.
      await Promise.all(Array.from({ length: random.integer(1, 2) }, () => this.read()));
      if (mayPause && run.chance(0.3)) await fleet.sleep(random.pick([20, 200, 1_000]));
      if (mayWrite && run.chance(0.4)) this.write();
    }
    if (!mayWrite) return;
    for (let count = random.integer(1, 2); count > 0; count--) this.write();
    if (run.chance(0.3)) this.increment();
  }

  private async read(): Promise<void> {
    const { run, tx, steps } = this;
    const { random } = run;
    if (this.mix.queries > 0 && run.chance(this.mix.queries)) return query(run, tx, steps);
    if (!run.chance(this.mix.lists)) {
      const chosen = [random.pick(keys), random.pick([...keys, ...counters])];
      const items = run.chance(0.5)
        ? await tx.getMany(chosen)
        : [await tx.get(chosen[0] as string)];
      // A pending write has no revision, so a procedure that reads one has to wait.
      if (run.chance(0.1)) void items[0]?.revision;
      for (const [at, item] of items.entries()) steps.push(getStep(chosen[at] as string, item));
      return;
    }
    const isPrefix = run.chance(0.4);
    const [start = '', end = ''] = isPrefix
      ? ['k/', 'k0']
      : [random.pick(keys), random.pick([...keys, 'z'])].sort();
    const limit = random.integer(0, 3) || undefined;
    const order = run.chance(0.3) ? 'desc' : 'asc';
    const range = isPrefix ? { prefix: start } : { start, end };
    const { items } = await tx.list(range, { limit, order });
    steps.push(listStep(start, end, limit, items, order === 'desc'));
  }

  private write(): void {
    const { run, tx, steps } = this;
    const key = run.random.pick(keys);
    const value = valueFor(run, this.mix, key);
    const wasRead = steps.some((step) => step.type === 'get' && step.key === key);
    if (run.chance(this.mix.deletes)) {
      tx.delete(key);
      steps.push({ type: 'delete', key });
    } else if (wasRead && run.chance(0.4)) {
      tx.put(key, value, { lease: 'keep' });
      steps.push({ type: 'put', key, value, ttlMs: 'keep' });
    } else {
      const ttlMs = run.random.pick([0, 0, 0, 100, 300, 1_000, 5_000]) || undefined;
      const type = run.chance(0.25) ? 'create' : 'put';
      // A `create` after a put throws at once.
      steps.push({ type, key, value, ttlMs });
      tx[type](key, value, { ttl: ttlMs === undefined ? undefined : `${ttlMs}ms` });
    }
  }

  private increment(): void {
    const { random } = this.run;
    for (const limit of [{ min: 0 }, {}].slice(0, random.integer(1, 2))) {
      const [key, options] = [random.pick(counters), { by: random.integer(-3, 3), ...limit }];
      this.tx.increment(key, options);
      this.steps.push({ type: 'increment', key, ...options });
    }
  }
}

export function valueFor(run: Run, { queries }: Mix, key: string): string {
  return queries > 0 ? recordOf(key, run.uniqueNumber()) : String(run.uniqueNumber());
}

export function getStep(key: string, item: Item | null): Step {
  return { type: 'get', key, value: item?.text() ?? null };
}

export function listStep(
  start: string,
  end: string,
  limit: number | undefined,
  listed: readonly Item[],
  isDescending = false,
): Step {
  const items = listed.map((item) => [item.key, item.text()] as const);
  return { type: 'list', start, end, limit, isDescending, items };
}
