/**
 * GET /metrics is valid Prometheus text, reports only known values, and calls only the requested
 * members.
 */

import { beforeEach, describe, expect, test } from 'vitest';
import type {
  MemberMetrics,
  MemberStatus,
  MemberTotals,
} from '../../../src/common/protocol/member.ts';
import { parseMemberName } from '../../../src/common/protocol/member.ts';
import { newCounters } from '../../../src/node-do/counters.ts';
import { family } from '../../../src/router/metrics/text.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { readMetrics, sampleValue } from '../../support/prometheus.ts';
import { createRouter } from '../../support/router.ts';
import { failure, fakeMembers, type Script, success } from '../support/members.ts';
import { memberOf as member } from '../support/metrics.ts';

const app = createRouter();

beforeEach(() => beginIsolate());

/** A slot for which `statusFor` returns null is unreachable. */
async function scrape(
  query: string,
  statusFor: (tenant: string, slot: number) => MemberStatus | null = member,
  { tenant = '', headers = {}, script = success as Script } = {},
) {
  const fake = fakeMembers(script);
  fake.onOtherRequest = (name) => {
    const { tenant: of, place: slot } = parseMemberName(name) as { tenant: string; place: number };
    const status = statusFor(of, slot);
    return status === null ? new Response('gone', { status: 500 }) : Response.json(status);
  };
  const path = (tenant && `/t/${tenant}`) + query;
  const response = await app.request(path, { headers }, fake.env);
  return { fake, answer: response, text: await response.clone().text() };
}

describe("a tenant's metrics", () => {
  test('are valid Prometheus text, with a label for each member', async () => {
    const { text, fake } = await scrape('/metrics', member, { tenant: 'acme' });
    const read = readMetrics(text);
    expect(fake.otherRequests).toHaveLength(3);
    for (const slot of ['1', '2', '3']) {
      const labels = { tenant: 'acme', place: slot };
      expect(sampleValue(read, 'etcd_server_has_leader', labels)).toBe(1);
      expect(sampleValue(read, 'etcd_server_is_leader', labels)).toBe(slot === '1' ? 1 : 0);
      expect(sampleValue(read, 'etcd_server_proposals_committed_total', labels)).toBe(8);
      expect(
        sampleValue(read, 'etcd_network_peer_sent_failures_total', { ...labels, To: 'ff' }),
      ).toBe(3);
    }
    const rtt = read.get('etcd_network_peer_round_trip_time_seconds');
    const of = rtt?.samples.filter(({ labels }) => labels.place === '1') ?? [];
    const values = of.map(({ labels: { le }, value }) => [le, value]);
    expect(values).toContainEqual(['0.001', 0]);
    expect(values).toContainEqual(['0.002', 2]);
    expect(values.slice(-3)).toEqual([
      ['+Inf', 3],
      [undefined, 4],
      [undefined, 3],
    ]);
  });

  test('mark an unreachable member as down, and include the others', async () => {
    const { text } = await scrape('/metrics', (tenant, slot) =>
      slot === 2 ? null : member(tenant, slot),
    );
    const read = readMetrics(text);
    expect(
      [1, 2, 3].map((slot) => sampleValue(read, 'quorate_member_up', { place: `${slot}` })),
    ).toEqual([1, 0, 1]);
    expect(read.get('etcd_server_has_leader')?.samples).toHaveLength(2);
  });

  test('omit values that an older member does not report', async () => {
    const { totals: _, ...counters } = newCounters();
    const { text } = await scrape('/metrics', (tenant, slot) => {
      const { metrics, ...old } = member(tenant, slot, { counters });
      const { quotaBytes: __, ...some } = metrics as MemberMetrics;
      if (slot === 1) return member(tenant, slot);
      return slot === 2 ? old : { ...old, metrics: some as MemberMetrics };
    });
    const read = readMetrics(text);
    expect(read.get('etcd_server_has_leader')?.samples).toHaveLength(2);
    expect(read.get('etcd_server_quota_backend_bytes')?.samples).toHaveLength(1);
    expect(read.get('etcd_mvcc_put_total')?.samples).toHaveLength(1);
    expect(read.get('etcd_server_is_leader')?.samples).toHaveLength(3);
  });

  test("have only the router's metrics if the tenant is uninitialized", async () => {
    const { text } = await scrape('/metrics', (tenant, slot) =>
      member(tenant, slot, { born: false, role: 'unborn', voters: [], memberId: null }),
    );
    const read = readMetrics(text);
    expect(read.has('etcd_server_has_leader')).toBe(false);
    expect(read.has('quorate_router_attempts_total')).toBe(true);
  });

  test('are compressed if the client accepts gzip', async () => {
    const { answer: response } = await scrape('/metrics', member, {
      headers: { 'accept-encoding': 'gzip, deflate' },
    });
    expect(response.headers.get('content-encoding')).toBe('gzip');
    const body = response.body?.pipeThrough(new DecompressionStream('gzip')) ?? null;
    readMetrics(await new Response(body).text());
    for (const refused of ['', 'identity', 'gzip;q=0', 'gzip; q=0.0, identity']) {
      const plain = await scrape('/metrics', member, { headers: { 'accept-encoding': refused } });
      expect(plain.answer.headers.get('content-encoding')).toBeNull();
    }
  });
});

describe('scraping one member', () => {
  test('has no member label, as in etcd', async () => {
    const { text, fake } = await scrape('/metrics?place=2');
    const read = readMetrics(text);
    expect(fake.otherRequests).toEqual(['default/2 http://member/status']);
    expect(read.get('etcd_server_has_leader')?.samples).toEqual([
      { name: 'etcd_server_has_leader', labels: { tenant: 'default' }, value: 1 },
    ]);
    // The router's counters belong to no member.
    expect([...read.keys()].filter((name) => /router|grpc_server|health/.test(name))).toEqual([]);
  });

  test.each([
    ['is unreachable', () => null],
    ['is uninitialized', (tenant: string, slot: number) => member(tenant, slot, { born: false })],
  ])('returns 503 when it %s, so that Prometheus marks it as down', async (_, statusFor) => {
    expect((await scrape('/metrics?place=2', statusFor)).answer.status).toBe(503);
  });

  test.each(['0', '-1', '10000', 'x', '', '1,2', '01'])(
    'returns 400 for the invalid slot %j',
    async (slot) => {
      const { answer: response, fake } = await scrape(`/metrics?place=${slot}`);
      expect(response.status).toBe(400);
      expect(fake.otherRequests).toEqual([]);
    },
  );
});

describe("the router's metrics", () => {
  test('can be scraped without waking a member', async () => {
    const { text, fake } = await scrape('/metrics?place=none');
    expect([...readMetrics(text).keys()]).toContain('quorate_router_requests_total');
    expect([fake.sent, fake.otherRequests]).toEqual([[], []]);
  });

  const call = (tenant: string, path: string, body: string, script: Script = success) =>
    app.request(`/t/${tenant}/v3/${path}`, { method: 'POST', body }, fakeMembers(script).env);

  test('count RPCs by tenant, gRPC method and code, with aliases merged', async () => {
    await call('rpcs', 'kv/range', '{"key":"YQ=="}');
    await call('rpcs', 'kv/range', '{}');
    await call('rpcs', 'kv/range', 'nonsense');
    await call('rpcs', 'kv/put', '{"key":"YQ=="}', () => failure('NoSpace'));
    await call('rpcs', 'lease/revoke', '{"ID":1}', () => failure('LeaseNotFound'));
    await call('rpcs', 'kv/lease/revoke', '{"ID":1}', () => failure('LeaseNotFound'));
    await call('others', 'kv/range', '{"key":"YQ=="}');
    await call('rpcs', 'no/rpc', '{}');
    const read = readMetrics(
      (await scrape('/metrics?place=none', member, { tenant: 'rpcs' })).text,
    );
    const handled = read.get('grpc_server_handled_total')?.samples ?? [];
    expect(
      handled.map(({ labels: l, value }) => [l.grpc_service, l.grpc_method, l.grpc_code, value]),
    ).toEqual([
      ['etcdserverpb.KV', 'Range', 'OK', 1],
      ['etcdserverpb.KV', 'Range', 'InvalidArgument', 2],
      ['etcdserverpb.KV', 'Put', 'ResourceExhausted', 1],
      ['etcdserverpb.Lease', 'LeaseRevoke', 'NotFound', 2],
    ]);
    const range = { grpc_method: 'Range' };
    expect(sampleValue(read, 'grpc_server_started_total', range)).toBe(3);
    const times = read.get('grpc_server_handling_seconds')?.samples ?? [];
    expect(
      times.find((item) => item.name.endsWith('_count') && item.labels.grpc_method === 'Range')
        ?.value,
    ).toBe(3);
  });

  test('keep only the most recently used tenants', async () => {
    await call('first', 'kv/range', '{}');
    for (let at = 0; at < 256; at += 1) await call(`later-${at}`, 'kv/range', '{}');
    const first = readMetrics(
      (await scrape('/metrics?place=none', member, { tenant: 'first' })).text,
    );
    expect(first.has('grpc_server_handled_total')).toBe(false);
    const last = readMetrics(
      (await scrape('/metrics?place=none', member, { tenant: 'later-255' })).text,
    );
    expect(last.has('grpc_server_handled_total')).toBe(true);
  });

  test('count /health checks', async () => {
    await app.request('/t/checked/health', {}, fakeMembers(success).env);
    await app.request('/t/checked/health', {}, fakeMembers(() => failure('NoLeader')).env);
    const read = readMetrics(
      (await scrape('/metrics?place=none', member, { tenant: 'checked' })).text,
    );
    expect(sampleValue(read, 'etcd_server_health_success')).toBe(1);
    expect(sampleValue(read, 'etcd_server_health_failures')).toBe(1);
  });
});

test('labels and help strings are escaped', () => {
  const text = family('x', 'gauge', 'back\\slash\nline', [[{ a: 'q"b\\s\nn' }, 1]]);
  expect(readMetrics(text).get('x')?.samples[0]?.labels).toEqual({ a: 'q"b\\s\nn' });
  expect(text.split('\n')).toHaveLength(4);
});

/** Metric names are stable, because alerts depend on them. */
test('every total is exported exactly once', async () => {
  const { totals } = newCounters();
  const marked = Object.fromEntries(Object.keys(totals).map((name, at) => [name, 1_000 + at]));
  const counters = { ...newCounters(), totals: marked as unknown as MemberTotals };
  const { text } = await scrape('/metrics?place=1', (tenant, slot) =>
    member(tenant, slot, { counters }),
  );
  const values = [...readMetrics(text).values()].flatMap(({ samples }) =>
    samples.map(({ value }) => value),
  );
  for (const value of Object.values(marked))
    expect(values.filter((item) => item === value)).toHaveLength(1);
});
