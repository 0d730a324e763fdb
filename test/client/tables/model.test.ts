// @module-tag scaled
/** Random queries agree with a scan at their revision, beside writes, compactions, restarts and new leaders. */
import { expect } from 'vitest';
import { type Client, type Table, table } from '../../../client/index.ts';
import { Random } from '../../support/random.ts';
import { seedsFor } from '../../support/seed.ts';
import { scaled } from '../../support/settings.ts';
import { type VirtualTenant, virtual } from '../transaction/virtual.ts';
import { api, compact } from './kit.ts';

type Value = string | number | boolean | null;
type Row = Record<string, Value>;
type Where = Record<string, unknown>;
type Order = [name: string, direction: 'asc' | 'desc'][];

const values: Record<string, Value[]> = {
  s: [
    '',
    'a',
    'a\0',
    'a\x01',
    'ab',
    'b',
    'é',
    '\ud7ff',
    '\uffff',
    'a\uffff',
    '😀',
    '\ud83d',
    '007',
  ],
  n: [-1e9, -2.5, -1, 0, 0.5, 1, 2, 10, 1e12],
  o: [null, 'x', 'y', ''],
  b: [true, false],
};
const names = Object.keys(values);
const model: Table = table('m/', {
  columns: {
    s: 'string',
    n: 'number',
    o: { type: 'string', optional: true },
    b: { type: 'boolean', default: false },
  },
  indexes: [['s', 'n'], ['n'], ['b', 'o'], ['o', 's', 'b']],
});

const tests: Record<string, (cell: never, operand: never) => boolean> = {
  equals: (a, b) => a === b,
  not: (a, b) => a !== b,
  in: (a, b: Value[]) => b.includes(a),
  notIn: (a, b: Value[]) => !b.includes(a),
  lt: (a, b) => a !== null && a < b,
  lte: (a, b) => a !== null && a <= b,
  gt: (a, b) => a !== null && a > b,
  gte: (a, b) => a !== null && a >= b,
  startsWith: (a: string | null, b) => !!a?.startsWith(b),
  contains: (a: string | null, b) => !!a?.includes(b),
};

function passes(row: Row, where: Where): boolean {
  return Object.entries(where).every(([name, given]) => {
    if (name === 'OR') return (given as Where[]).some((one) => passes(row, one));
    if (name === 'NOT') return !passes(row, given as Where);
    return Object.entries(given as Where).every(([op, operand]) =>
      tests[op]?.(row[name] as never, operand as never),
    );
  });
}

function sorted<T extends Row>(rows: readonly T[], order: Order): T[] {
  const compare = (a?: Value, b?: Value) =>
    a === b ? 0 : a === null || (b !== null && (a as string) < (b as string)) ? -1 : 1;
  return rows.toSorted((a, b) =>
    order.reduce(
      (sum, [name, way]) => sum || (way === 'asc' ? 1 : -1) * compare(a[name], b[name]),
      0,
    ),
  );
}

class Actor {
  readonly random: Random;

  constructor(seed: number) {
    this.random = new Random(seed);
  }

  some<T>(most: number, one: () => T): T[] {
    return Array.from({ length: this.random.integer(0, most) }, one);
  }

  key = () => `m/${this.random.integer(0, 3_000)}${this.random.pick(['', '', '', 'é', '/deep'])}`;

  record(): object {
    const { random } = this;
    const pickValue = (name: string) => random.pick(values[name] as Value[]);
    const omitted = random.pick(['', '', 'o', 'b']);
    return Object.fromEntries(
      names.filter((name) => name !== omitted).map((name) => [name, pickValue(name)]),
    );
  }

  where(depth = 0): Where {
    const { random } = this;
    const part = () => {
      if (depth < 2 && random.integer(0, 5) === 0)
        return random.integer(0, 1)
          ? ['OR', this.some(3, () => this.where(depth + 1))]
          : ['NOT', this.where(depth + 1)];
      const name = random.pick(names);
      const pickValue = () => random.pick(values[name] as Value[]);
      const test = () => {
        const value = pickValue();
        const ops = Object.keys(tests).slice(
          0,
          value === null ? 4 : typeof value === 'string' ? 10 : 8,
        );
        const op = random.pick(['equals', 'equals', ...ops]);
        return [op, /^(in|notIn)$/.test(op) ? this.some(3, pickValue) : value];
      };
      return [name, Object.fromEntries([test(), ...(random.integer(0, 3) ? [] : [test()])])];
    };
    return Object.fromEntries(this.some(2, part));
  }

  order(among: readonly string[]): Order {
    const chosen = new Set(this.some(2, () => this.random.pick(among)));
    const way = () => this.random.pick(['asc', 'desc'] as const);
    const usual = way();
    return [...chosen].map((name) => [name, this.random.integer(0, 3) ? usual : way()]);
  }
}

/** Records every write, so that it knows the table at each revision without reading it. */
class History {
  private readonly changes: { revision: number; key: string; record: Row | null }[] = [];

  async write(db: Client, actor: Actor, most: number): Promise<void> {
    const keys = new Set([actor.key(), ...actor.some(most, actor.key)]);
    const writes = [...keys].map((key) => ({
      key,
      record: actor.random.integer(0, 7) ? (actor.record() as Row) : null,
    }));
    const then = [
      ...writes.map(({ key, record }) =>
        record
          ? ({ type: 'put', key, value: record } as const)
          : ({ type: 'delete', key } as const),
      ),
      { type: 'put', key: 'changed', value: '' } as const,
    ];
    const { revision } = await db.txn({ then });
    this.changes.push(...writes.map((write) => ({ revision, ...write })));
  }

  rowsAt(revision: number, where: Where): Row[] {
    const past = this.changes.filter((change) => change.revision <= revision);
    const records = new Map(past.map(({ key, record }) => [key, record]));
    return [...records]
      .flatMap(([key, record]) =>
        record && !key.endsWith('/deep') ? { o: null, b: false, ...record, key } : [],
      )
      .filter((row) => passes(row, where));
  }
}

/** Each page must be the rows that follow the previous page, at its own revision. */
async function checkSelect(
  db: Client,
  actor: Actor,
  history: History,
  settle: () => Promise<unknown>,
) {
  const [where, order, limit] = [
    actor.where(),
    actor.order(names),
    actor.random.pick([1, 7, 100, 1_000]),
  ];
  const orderBy = order.map(([name, way]) => ({ [name]: way }));
  const whole: Order = [...order, ['key', order.at(-1)?.[1] ?? 'asc']];
  let [cursor, last] = [null as string | null, undefined as Row | undefined];
  for (let pages = 0; pages < 3 && (pages === 0 || cursor); pages++) {
    const page = await db.select(model, { where, orderBy, limit, cursor } as never);
    await settle();
    const all = sorted([...history.rowsAt(page.revision, where), ...(last ? [last] : [])], whole);
    const rest = all.slice(last ? all.indexOf(last) + 1 : 0);
    const what = JSON.stringify({ where, orderBy, limit, pages });
    expect(
      page.items.map((item) => [item.key, item.json<Row>().n]),
      what,
    ).toEqual(rest.slice(0, limit).map(({ key, n }) => [key, n]));
    expect(page.cursor !== null, what).toBe(rest.length > limit);
    [cursor, last] = [page.cursor, rest[limit - 1]];
  }
}

async function checkAggregate(
  db: Client,
  actor: Actor,
  history: History,
  settle: () => Promise<unknown>,
) {
  const [where, limit] = [actor.where(), actor.random.pick([2, 20, 1_000])];
  const groupBy = [
    ...new Set([actor.random.pick(names), ...actor.some(3, () => actor.random.pick(names))]),
  ];
  const order = actor.order([...groupBy, 'count', 'sum', 'min']);
  const orderBy = order.map(
    ([name, way]) =>
      ({ count: { count: way }, sum: { sum: { n: way } }, min: { min: { o: way } } })[name] ?? {
        group: { [name]: way },
      },
  );
  const whole: Order = [...order, ...groupBy.map((name): Order[0] => [name, 'asc'])];
  let [cursor, last] = [null as string | null, undefined as Row | undefined];
  for (let pages = 0; pages < 2 && (pages === 0 || cursor); pages++) {
    const query = { where, groupBy, sum: ['n'], min: ['o'], max: ['s'], orderBy, limit, cursor };
    const page = await db.aggregate(model, query as never as { groupBy: [] });
    await settle();
    const groupOf = (row: Row) =>
      Object.fromEntries(groupBy.map((name) => [name, row[name] as Value]));
    const groups = Map.groupBy(history.rowsAt(page.revision, where), (row) =>
      JSON.stringify(groupOf(row)),
    );
    const totals = Array.from(groups.values(), (rows) => ({
      ...groupOf(rows[0] as Row),
      count: rows.length,
      sum: rows.reduce((sum, { n }) => sum + (n as number), 0),
      min: rows.flatMap(({ o }) => o ?? []).sort()[0] ?? null,
      max: rows
        .map(({ s }) => s as string)
        .sort()
        .at(-1) as string,
    }));
    const all = sorted<Row>([...totals, ...(last ? [last] : [])], whole);
    const rest = all.slice(last ? all.indexOf(last) + 1 : 0);
    expect(page.groups, JSON.stringify(query)).toEqual(
      rest.slice(0, limit).map((row) => ({
        group: groupOf(row),
        count: row.count,
        sum: { n: row.sum },
        min: { o: row.min },
        max: { s: row.max },
      })),
    );
    expect(page.cursor !== null).toBe(rest.length > limit);
    [cursor, last] = [page.cursor, rest[limit - 1]];
  }
}

async function disturb(tenant: VirtualTenant, random: Random): Promise<void> {
  const slot = random.integer(1, 3);
  await random.pick([
    () => compact(tenant, slot === 1),
    () => api(tenant, 'POST', '/v1/leader', { to: slot }),
    () => tenant.members.stop(slot),
  ])();
}

for (const seed of seedsFor(scaled(12)))
  virtual(`seed ${seed} agrees with a scan`, async (tenant) => {
    const [actor, writer, history] = [new Actor(seed), new Actor(-seed), new History()];
    const db = tenant.client({ timeout: '5m', breaker: false });
    // Writes and other queries then arrive between the steps of a query.
    tenant.members.overrides = () => ({ yieldTurn: () => tenant.sleep(60) });
    tenant.restart();
    for (let count = 0; count < 80; count++) await history.write(db, writer, 120);
    for (let round = 0; round < 15; round++) {
      let isDone = false;
      let writing: Promise<unknown> = Promise.resolve();
      const beside = (async () => {
        while (!isDone) {
          writing = history.write(db, writer, writer.random.pick([0, 60]));
          await writing;
          if (writer.random.integer(0, 30) === 0) await disturb(tenant, writer.random);
          await db.select(model, { limit: 1 });
        }
      })();
      try {
        await checkSelect(db, actor, history, () => writing);
        await checkAggregate(db, actor, history, () => writing);
      } finally {
        isDone = true;
        await beside;
      }
    }
  });
