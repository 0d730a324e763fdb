/** /health and /readyz report alarms as etcd 3.5 does. */

import { create, toBinary } from '@bufbuild/protobuf';
import { beforeEach, describe, expect, test } from 'vitest';
import { AlarmResponseSchema, AlarmType } from '../../src/common/gen/maintenance_pb.js';
import { parseMemberName } from '../../src/common/protocol/member.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import { fakeMembers, respondWith, success } from './support/members.ts';

const app = createRouter();

beforeEach(() => beginIsolate());

async function probe(path: string, ...types: AlarmType[]) {
  const alarms = types.map((alarm) => ({ memberID: 1n, alarm }));
  const response = toBinary(AlarmResponseSchema, create(AlarmResponseSchema, { alarms }));
  const fake = fakeMembers(({ slot }) => respondWith(response, slot));
  const httpResponse = await app.request(path, {}, fake.env);
  return { status: httpResponse.status, text: await httpResponse.text(), calls: fake.sent.length };
}

const { NOSPACE, CORRUPT } = AlarmType;
const healthy = { status: 200, text: '{"health":"true","reason":""}' };
const alarmed = (name: string) => ({
  status: 503,
  text: `{"health":"false","reason":"ALARM ${name}"}\n`,
});

describe('/health', () => {
  test.each([
    ['/health', [], healthy],
    ['/health', [NOSPACE], alarmed('NOSPACE')],
    ['/health', [CORRUPT], alarmed('CORRUPT')],
    ['/health', [NOSPACE, CORRUPT], alarmed('NOSPACE')],
    ['/health?serializable=true', [NOSPACE], alarmed('NOSPACE')],
    ['/health?exclude=NOSPACE', [NOSPACE, NOSPACE], healthy],
    ['/health?exclude=NOSPACE', [NOSPACE, CORRUPT], alarmed('CORRUPT')],
    ['/health?exclude=NOSPACE&exclude=CORRUPT', [NOSPACE, CORRUPT], healthy],
    ['/health?exclude=', [NOSPACE], alarmed('NOSPACE')],
  ] as const)('%s under %s', async (path, types, expected) => {
    expect(await probe(path, ...types)).toEqual({ ...expected, calls: 1 });
  });
});

describe('/readyz', () => {
  test('fails on data corruption, and needs no extra call to report the reason', async () => {
    const { status, text, calls } = await probe('/readyz', CORRUPT);
    expect(status).toBe(503);
    expect(text).toContain('[-]data_corruption failed: alarm activated: CORRUPT\n');
    expect(text).toContain('[+]linearizable_read ok\n');
    expect(calls).toBe(2);
  });

  test('passes under NOSPACE, and when the corruption check is excluded', async () => {
    expect(await probe('/readyz', NOSPACE)).toMatchObject({ status: 200, text: 'ok\n' });
    const excluded = await probe('/readyz?exclude=data_corruption', CORRUPT);
    expect(excluded.status).toBe(200);
    expect((await probe('/readyz/data_corruption', CORRUPT)).status).toBe(503);
    expect((await probe('/livez', CORRUPT)).status).toBe(200);
  });
});

test.each([
  ['/health', 503],
  ['/readyz', 503],
  ['/readyz/serving', 200],
  ['/livez', 200],
])('HEAD %s has the status of GET, and no body', async (path, status) => {
  const alarms = create(AlarmResponseSchema, { alarms: [{ memberID: 1n, alarm: CORRUPT }] });
  const { env } = fakeMembers(({ slot }) =>
    respondWith(toBinary(AlarmResponseSchema, alarms), slot),
  );
  const response = await app.request(path, { method: 'HEAD' }, env);
  expect([response.status, await response.text()]).toEqual([status, '']);
});

describe('an unused tenant', () => {
  const check = async (path: string, initializedSlot: number | null) => {
    const fake = fakeMembers(success);
    fake.onOtherRequest = (name) => {
      const { place: slot } = parseMemberName(name) ?? { place: 0 };
      return Response.json({
        place: slot,
        born: slot === initializedSlot,
        voters: [],
        learners: [],
      });
    };
    const { status } = await app.request(path, {}, fake.env);
    return { status, calls: fake.sent.length, statusChecks: fake.otherRequests.length };
  };

  test.each(['/health', '/livez', '/readyz'])(
    'is healthy and stays uninitialized: %s',
    async (path) => {
      expect(await check(path, null)).toEqual({ status: 200, calls: 0, statusChecks: 3 });
    },
  );

  test('gets a real health check as soon as one member is initialized', async () => {
    expect(await check('/health', 2)).toEqual({ status: 200, calls: 1, statusChecks: 3 });
  });
});
