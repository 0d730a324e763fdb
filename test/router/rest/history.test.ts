/** History on /v1: listing changes, reading by timestamp, and reverting. */

import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { historyRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { thisCode } from '../../../src/node-do/platform.ts';
import { bytes, compact, del, put, set } from '../../kv/support.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { createRouter } from '../../support/router.ts';
import { type FakeMembers, fakeMembers } from '../support/members.ts';
import { RealLeader } from '../support/real-leader.ts';

const app = createRouter();
const noon = Date.UTC(2026, 11, 21, 12);
const minute = 60_000;
let fake: FakeMembers;
let leader: RealLeader;

afterEach(() => vi.useRealTimers());
beforeEach(async () => {
  vi.useFakeTimers({ toFake: ['Date'], now: noon });
  beginIsolate();
  leader = new RealLeader();
  fake = fakeMembers(leader.script);
  const entries = [
    [set('app/a', 'one'), set('other')],
    [set('app/a', 'two')],
    [del({ key: bytes('app/'), rangeEnd: bytes('app0') })],
    [put({ key: bytes('app/b'), value: new Uint8Array([0xff]) })],
  ];
  for (const [at, commands] of entries.entries()) {
    vi.setSystemTime(noon + at * minute);
    await leader.apply(commands, { operator: at === 1 });
  }
  vi.setSystemTime(noon + 10 * minute);
});

async function get(path: string, headers: Record<string, string> = {}) {
  const response = await app.request(path, { headers }, fake.env);
  const text = await response.text();
  const isJson = /json$/.test(response.headers.get('content-type') ?? '');
  const json = isJson ? (JSON.parse(text) as Record<string, unknown>) : {};
  return { status: response.status, headers: response.headers, text, json };
}

describe('changes', () => {
  test('come newest first, each revision with its time and author', async () => {
    const { json } = await get('/v1/changes?prefix=app/');
    const numbers = { create_revision: 2, lease: null };
    expect(json).toEqual({
      changes: [
        {
          revision: 6,
          time: '2026-12-21T12:03:00.000Z',
          who: '',
          events: [
            {
              type: 'put',
              key: 'app/b',
              value: '/w==',
              encoding: 'base64',
              mod_revision: 6,
              create_revision: 6,
              version: 1,
              lease: null,
            },
          ],
        },
        {
          revision: 5,
          time: '2026-12-21T12:02:00.000Z',
          who: '',
          events: [{ type: 'delete', key: 'app/a', mod_revision: 5 }],
        },
        {
          revision: 4,
          time: '2026-12-21T12:01:00.000Z',
          who: 'operator',
          events: [
            {
              type: 'put',
              key: 'app/a',
              value: 'two',
              encoding: 'utf8',
              mod_revision: 4,
              version: 2,
              ...numbers,
            },
          ],
        },
        {
          revision: 2,
          time: '2026-12-21T12:00:00.000Z',
          who: '',
          events: [
            {
              type: 'put',
              key: 'app/a',
              value: 'one',
              encoding: 'utf8',
              mod_revision: 2,
              version: 1,
              ...numbers,
            },
          ],
        },
      ],
      next_cursor: null,
      compact_revision: null,
      revision: 6,
    });
  });

  test.each(['asc', 'desc'])(
    'in %s order have a last page, although writes continue',
    async (order) => {
      const listedRevisions: number[] = [];
      let path: string | null =
        `/v1/changes?from=2026-12-21T12:00Z&order=${order}&limit=1&keys_only=1`;
      while (path !== null) {
        const { headers, text } = await get(path, { accept: 'application/x-ndjson' });
        for (const line of text.split('\n').filter(Boolean)) {
          const { revision, events } = JSON.parse(line) as { revision: number; events: object[] };
          expect(events[0]).not.toHaveProperty('value');
          listedRevisions.push(revision);
        }
        path = /^<([^>]*)>/.exec(headers.get('link') ?? '')?.[1] ?? null;
        await leader.apply([set('other')]);
      }
      const revisions = [2, 3, 4, 5, 6];
      expect(listedRevisions).toEqual(order === 'asc' ? revisions : revisions.reverse());
    },
  );

  test.each([
    ['from=2026-12-21&to=2026-12-21', [6, 5, 4, 3, 2]],
    ['from=2026-12-21T12:02Z&to=21+Dec+2026', [6, 5]],
    ['to=2026-12-20', []],
    ['to=2026-12-21T12:00Z', [3, 2]],
    ['from=7&to=6', []],
  ])('?%s includes both ends', async (query, revisions) => {
    const { json } = await get(`/v1/changes?${query}`);
    expect(json.changes).toMatchObject(revisions.map((revision) => ({ revision })));
  });

  test('report the compact revision, and a null time where none was recorded', async () => {
    // Earlier rules record no times.
    leader = new RealLeader({ codeOf: () => ({ ...thisCode, rules: historyRulesVersion - 1 }) });
    fake.script = leader.script;
    await leader.apply([...Array(3).fill(set('other')), set('app/a'), set('other')]);
    await leader.apply([set('app/a'), compact(5)]);
    const { json } = await get('/v1/changes?key=app/a');
    expect(json).toMatchObject({ compact_revision: 5, revision: 7 });
    expect(json.changes).toMatchObject([{ revision: 7, time: null, who: null }, { revision: 5 }]);
  });

  test.each([
    [
      'from=2026-12-21T12:01Z&to=2026-12-20',
      'bad-request',
      'is after to (2026-12-20T23:59:59.999Z)',
    ],
    ['from=1h&to=2h', 'bad-request', 'the range is empty'],
    ['from=5&to=3', 'bad-request', 'from (revision 5) is after to (revision 3)'],
    ['from=2999-01-01', 'future-revision', 'is in the future'],
    [
      'from=01/02/2026',
      'bad-request',
      'from must be a revision like 42, or a time like 2026-12-21T10',
    ],
    ['to=2026-02-30', 'bad-request', 'to must be'],
    ['from=99', 'future-revision', 'future revision'],
    ['cursor=YQ', 'bad-request', 'invalid cursor'],
    ['prefix=a&key=b', 'bad-request', 'exactly one of'],
  ])('?%s is refused: %s', async (query, code, detail) => {
    const { json } = await get(`/v1/changes?${query}`);
    expect(json).toMatchObject({ code, detail: expect.stringContaining(detail) });
  });
});

describe('a historical read', () => {
  test.each([
    ['at=2026-12-21T12:01Z', 'two', '4'],
    ['at=2026-12-21T13:00:59.9%2B01:00', 'one', '3'],
    ['at=2026-12-21T13:00+01:00', 'one', '3'],
    ['at=2', 'one', '2'],
    ['revision=4', 'two', '4'],
  ])('?%s returns the value at that point, and its revision', async (query, value, revision) => {
    const { text, headers } = await get(`/v1/kv/app/a?${query}`);
    expect([text, headers.get('kv-read-revision'), headers.get('kv-revision')]).toEqual([
      ...[value, revision, '6'],
    ]);
  });

  test('pages through a list at the revision that the first page resolved', async () => {
    const first = await get('/v1/kv?prefix=&at=2026-12-21T12:01Z&limit=1');
    expect(first.json).toMatchObject({ revision: 4, count: 2, items: [{ value: 'two' }] });
    expect(first.headers.get('kv-read-revision')).toBe('4');
    const next = /^<([^>]*)>/.exec(first.headers.get('link') ?? '')?.[1] ?? '';
    expect((await get(next)).json).toMatchObject({ revision: 4, items: [{ key: 'other' }] });
    const level = await get('/v1/kv?prefix=&delimiter=/&at=2026-12-21T12:01Z');
    expect(level.json).toMatchObject({ revision: 4, prefixes: [{ prefix: 'app/' }] });
  });

  test('finds nothing before the first write, and rejects a future time', async () => {
    expect((await get('/v1/kv/app/a?at=2020-01-01')).json.code).toBe('key-not-found');
    expect((await get('/v1/kv/app/a?at=2999-01-01')).json).toMatchObject({
      code: 'future-revision',
      detail: '2999-01-01T00:00:00.000Z is in the future',
    });
    expect((await get('/v1/kv/app/a?at=2&revision=2')).json.code).toBe('bad-request');
  });

  test('returns 410 for a time that has been compacted', async () => {
    await leader.apply([compact(5)]);
    const gone = await get('/v1/kv/app/a?at=2026-12-21T12:01Z');
    expect([gone.status, gone.json.code]).toEqual([410, 'compacted']);
  });
});

describe('a revert', () => {
  const revert = async (body: object) => {
    const init = { method: 'POST', body: JSON.stringify(body) };
    return (await app.request('/v1/revert', init, fake.env)).json();
  };
  const counts = { restored: 1, deleted: 1, leased: 0, reverted_to: 4 };

  test('previews its changes with dry_run, and applies them only once', async () => {
    const request = { at: '2026-12-21T12:01Z', prefix: 'app/', unchanged_since: 6 };
    const keys = [
      { type: 'put', key: 'app/a' },
      { type: 'delete', key: 'app/b' },
    ];
    const preview = { ...counts, revision: 6, dry_run: true, keys };
    expect(await revert({ ...request, dry_run: true })).toEqual(preview);
    expect(await revert(request)).toEqual({ ...counts, revision: 7 });
    expect(await revert(request)).toMatchObject({ restored: 0, deleted: 0, revision: 7 });
    expect((await get('/v1/kv/app/a')).text).toBe('two');
    await leader.apply([set('app/a')]);
    expect(await revert(request)).toMatchObject({ code: 'precondition-failed' });
  });

  test.each([
    [{ at: 4 }, 'range-required'],
    [{ at: 'noon', prefix: 'a' }, 'bad-request'],
    [{ at: 99, prefix: 'a' }, 'future-revision'],
    [{ at: '2025-12-21', prefix: 'a' }, 'bad-request'],
    [{ prefix: 'a' }, 'bad-request'],
  ])('%j is refused: %s', async (body, code) => {
    expect(await revert(body)).toMatchObject({ code });
  });
});
