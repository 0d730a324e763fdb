/** Registry rows of other versions are accepted, and an invalid row affects only its own tenant or job. */
import { describe, expect, test } from 'vitest';
import { dateMs, steadyMs } from '../../src/common/runtime/clock.ts';
import { dueKey, failureKey } from '../../src/control/jobs/job.ts';
import { InvalidRow } from '../../src/control/parse-row.ts';
import { commit } from '../../src/control/registry.ts';
import { parseRecord, serializeRecord } from '../../src/control/rows/record.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { type Deployment, hour, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { after, captureLog, deployed, put, read } from './recovery.ts';

captureLog();

const earliest = {
  name: 'acme',
  id: 'acme',
  revision: 1,
  state: 'active',
  size: 3,
  regions: [],
  labels: {},
  created_at: '2026-12-01T00:00:00.000Z',
  due: null,
};
const parse = (stored: object) =>
  parseRecord({ key: 'tenants/acme', text: JSON.stringify(stored), modRevision: 1n });

describe('a record', () => {
  test('of the earliest release gets the defaults of the later fields', () => {
    expect(parse(earliest)).toMatchObject({
      tenant: { jurisdiction: null, quota_bytes: null, requests_per_second: null },
      isResizing: false,
      growsWithNodes: false,
      stateBefore: null,
    });
  });

  test('of a later release keeps its unknown fields and values', () => {
    const move = {
      reason: 'replicas',
      phase: 'warming',
      from: [],
      to: [],
      joining: [],
      leaving: [],
      copied_bytes: 0,
      total_bytes: 0,
      started_at: '',
      progressed_at: '',
      eta: 5,
    };
    const placement = { foundingRegions: [], slots: [], replicas: [701] };
    const later = { ...earliest, jurisdiction: 'moon', tier: { a: 1 }, move, placement };
    expect(JSON.parse(serializeRecord(parse(later)))).toMatchObject(later);
  });

  test.each([
    [{ id: undefined }, 'id is missing'],
    [{ size: 'private' }, 'size has an unexpected type or value'],
    [{ placement: { foundingRegions: [], slots: [null] } }, 'placement.slots.0 has an unexpected'],
  ])('with %j is invalid', (change, problem) => {
    const attempt = () => parse({ ...earliest, ...change });
    expect(attempt).toThrow(InvalidRow);
    expect(attempt).toThrow(`the registry row tenants/acme is invalid: ${problem}`);
  });
});

function store(site: Deployment, rows: Record<string, string>) {
  const env = site.envOf(site.group('_system').instance(1));
  const context = { env, deadline: startDeadline(5_000, steadyMs()) };
  return site.world.settle(commit(context, { unchanged: [], put: Object.entries(rows), drop: [] }));
}

test('an invalid record is reported, is not treated as missing, and blocks no other tenant', {
  tags: 'long',
}, async () => {
  const site = await deployed(['a', 'b', 'c']);
  await site.backUp();
  const job = dueKey(dateMs(), 'b');
  await store(site, { 'tenants/b': '{"name":', [job]: 'b', [failureKey(job)]: '[]' });
  await store(site, { 'usage/a': '7', 'used/b': '{}', [dueKey(dateMs(), 'alert/c')]: '{}' });
  beginIsolate();
  const error = 'the registry row tenants/b is invalid: it is not JSON';
  for (const method of ['GET', 'PUT', 'DELETE'])
    expect(await site.call(method, '/admin/tenants/b')).toMatchObject({
      json: { code: 'data-corrupt', detail: expect.stringContaining(error) },
    });
  expect([await read(site, 'a'), await read(site, 'b')]).toEqual(['a', 503]);
  for (const query of ['', '?sort=bytes'])
    expect(await site.must('GET', `/admin/tenants${query}`)).toMatchObject({
      items: { length: 2 },
      invalid: [{ key: 'tenants/b', error }],
    });
  expect((await site.must('GET', '/admin/usage')).invalid).toMatchObject([{ key: 'used/b' }]);

  await put(site, 'c', 'later');
  await site.world.pass(hour + 5 * minute);
  const { items } = await site.must('GET', '/admin/jobs?failing=1');
  const errors = Object.fromEntries(
    items.map((job: { kind: string; error: string }) => [job.kind, job.error]),
  );
  expect(errors).toMatchObject({ tenant: error, alert: expect.stringContaining('is missing') });

  const next = after(site);
  const report = await next.restore();
  expect([await read(next, 'a'), await read(next, 'c')]).toEqual(['a', 'later']);
  expect(report).toMatchObject({
    incomplete: true,
    warnings: [expect.stringContaining('tenants/b')],
  });
  const [{ backup }] = (await next.must('GET', '/admin/backups?tenant=b')).items;
  await next.must('POST', '/admin/tenants/b/restore', { backup });
  expect(await read(next, 'b')).toBe('b');
});
