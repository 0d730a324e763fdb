// @module-tag long
/** Every mode of a list respects or refuses every parameter. A new parameter needs a row here. */
import { beforeAll, describe, expect, test } from 'vitest';
import type { listQuery } from '../../../src/router/rest/list/list.ts';
import { simulated } from '../../client/simulated.ts';

const modes = {
  keys: {},
  search: { contains: 'x' },
  level: { delimiter: '/' },
  count: { count_only: '1' },
} as const;
type Mode = keyof typeof modes;

interface Row {
  /** A value that changes the response. */
  readonly value: string;
  /** Other parameters, which the request has with and without this one. */
  readonly beside?: Readonly<Record<string, string>>;
  readonly refusedBy?: readonly Mode[];
  /** The modes whose response has nothing that the parameter describes. */
  readonly meaninglessFor?: readonly Mode[];
}

/** As in etcd, `count` is the number of keys in the range, whichever of them are listed, and however. */
const ofItems = { meaninglessFor: ['count'] } as const;

const rows: Readonly<Record<keyof typeof listQuery, Row>> = {
  prefix: { value: 'b' },
  start: { value: 'b', beside: { end: 'z' } },
  end: { value: 'c', beside: { start: 'a' } },
  cursor: { value: 'NEXT' },
  revision: { value: '4' },
  at: { value: '4' },
  limit: { value: '1', ...ofItems },
  keys_only: { value: '1', ...ofItems },
  value_bytes: { value: '1', ...ofItems },
  min_mod_revision: { value: '5', ...ofItems },
  order: { value: 'desc', refusedBy: ['search', 'level'], ...ofItems },
  sort: { value: 'value', refusedBy: ['search', 'level'], ...ofItems },
  contains: { value: 'x2', refusedBy: ['level', 'count'] },
  count_only: { value: '1', refusedBy: ['search'] },
  delimiter: { value: 'x', refusedBy: ['search'], ...ofItems },
  counts: { value: '1', refusedBy: ['keys'], meaninglessFor: ['search', 'count'] },
  consistency: { value: 'serializable' },
  via: { value: 'follower' },
  max_staleness: { value: '1ms', beside: { consistency: 'serializable', via: 'follower' } },
  min_revision: { value: '999' },
  timeout: { value: '1ms' },
};

const cases = (Object.keys(modes) as Mode[]).flatMap((mode) =>
  Object.entries(rows)
    .filter(([name]) => !(name in modes[mode]))
    .map(([name, row]) => ({ mode, name, row })),
);
const outcomes = new Map<string, string>();

beforeAll(() =>
  simulated(
    async ({ serve, db, fleet }) => {
      const values = { a: 'x4', 'b/1': 'x3', 'b/2': 'none', c: 'x2', 'd/1': 'x1' };
      for (const [key, value] of Object.entries(values)) await db.put(key, value);
      const list = async (params: Record<string, string>) => {
        const range = params.start || params.end ? {} : { prefix: '' };
        const url = `https://quorate/v1/kv?${new URLSearchParams({ ...range, ...params })}`;
        const response = await serve(url, { headers: { authorization: 'Bearer secret' } });
        const { instance: _, ...body } = await response.json<Record<string, unknown>>();
        const how = ['kv-consistency', 'kv-served-by'].map((name) => response.headers.get(name));
        return {
          status: response.status,
          body,
          how,
        };
      };
      for (const { mode, name, row } of cases) {
        const base = { ...modes[mode], ...row.beside };
        const first = await list({ ...(mode === 'count' ? {} : base), limit: '1' });
        const value = row.value === 'NEXT' ? String(first.body.next_cursor) : row.value;
        const without = await list(base);
        await fleet.sleep(100);
        const given = await list({ ...base, [name]: value });
        const differs = JSON.stringify(given) !== JSON.stringify(without);
        outcomes.set(
          `${mode} ${name}`,
          given.body.code === 'bad-request' ? 'refused' : differs ? 'respected' : 'no effect',
        );
      }
    },
    { MEMBERS: '3' },
  ),
);

describe.each(Object.keys(modes))('a list in the mode %s', (shown) => {
  test.each(cases.filter(({ mode }) => mode === shown))('handles $name', ({ mode, name, row }) => {
    const accepted = row.meaninglessFor?.includes(mode) ? 'no effect' : 'respected';
    expect(outcomes.get(`${mode} ${name}`)).toBe(
      row.refusedBy?.includes(mode) ? 'refused' : accepted,
    );
  });
});
