// @module-tag long
/** The messages about lost nodes, and the request with which an outside monitor checks the registry. */
import { afterEach, expect, test, vi } from 'vitest';
import { recordOutage } from '../../self-hosted/worker/endpoints/outage-alerts.ts';
import type { NodeOutage } from '../../src/common/reports/registry-health.ts';
import { dateMs, steadyMs } from '../../src/common/runtime/clock.ts';
import { bodyOf } from '../../src/control/alerts/job.ts';
import { commit } from '../../src/control/registry.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { Fleet } from '../sim/fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { InvocationMeter } from '../support/platform-limits.ts';
import { restoreClock } from '../support/real-clock.ts';
import { listOf, Nodes } from './cluster.ts';

afterEach(() => {
  restoreClock();
  beginIsolate();
  vi.restoreAllMocks();
});

class PagedNodes extends Nodes {
  readonly bodies: string[] = [];
  response: ResponseInit = {};

  constructor() {
    super(listOf(3), { ALERT_URL: 'https://pager.example/' });
    const fetch = async (_: string, { body }: RequestInit) => {
      this.bodies.push(String(body));
      return new Response(null, this.response);
    };
    Object.assign(this.vars, { ALERTS: { fetch } });
  }

  get routerEnv() {
    return this.envFor(() => new InvocationMeter(0));
  }

  get messages() {
    return this.bodies.map((body) => JSON.parse(body));
  }

  announce(down: string[], id = down.join()) {
    const outage: NodeOutage = { down, hasQuorum: down.length < 2, alert: { id, atMs: dateMs() } };
    return this.world.settle(recordOutage(this.routerEnv, outage));
  }
}

test("an outage and its recovery list the registry's other reasons, even without a quorum", async () => {
  const nodes = new PagedNodes();
  await nodes.start();
  const expiresMs = dateMs() + 86_400_000;
  const expiringTokens = [{ id: 'a', name: 'a', expiresMs, usedMs: dateMs() }];
  const put = [['expiring-tokens/_system', JSON.stringify({ expiringTokens })]] as const;
  const context = { env: nodes.routerEnv, deadline: startDeadline(5_000, steadyMs()) };
  await nodes.world.settle(commit(context, { unchanged: [], put, drop: [] }));
  await nodes.world.pass(1_000);
  nodes.setDown(1, 2);
  expect(await nodes.announce(['n1', 'n2'])).toBe(true);
  expect(nodes.messages).toMatchObject([
    {
      type: 'tenant.attention',
      text: expect.stringContaining('the cluster (node n3 cannot reach n1, n2) needs attention'),
      data: { name: '_system', attention: ['silent-member', 'no-leader', 'token-expiring'] },
    },
  ]);
  const other = bodyOf(nodes.routerEnv, { before: ['unsaved'] }, 0, { id: '_system', name: '' });
  expect(JSON.parse(other).data.attention).toEqual(['silent-member', 'no-leader']);
  // The recovery waits until the registry serves again.
  expect(await nodes.announce([])).toBe(false);
  nodes.setDown();
  await expect.poll(() => nodes.announce([])).toBe(true);
  expect(nodes.messages.slice(1)).toMatchObject([{ data: { attention: ['token-expiring'] } }]);
});

test('a cluster without a registry announces an outage and its recovery', async () => {
  const nodes = new PagedNodes();
  nodes.setDown(1, 2);
  await nodes.announce(['n1', 'n2']);
  nodes.setDown();
  await nodes.announce([]);
  expect(nodes.messages.map(({ data }) => data.attention)).toEqual([
    ['silent-member', 'no-leader'],
    [],
  ]);
});

test('a delivery follows Retry-After and 410 Gone', async () => {
  const nodes = new PagedNodes();
  await nodes.start();
  nodes.setDown(3);
  nodes.response = { status: 429, headers: { 'retry-after': '60' } };
  expect(await nodes.announce(['n3'])).toBe(false);
  await nodes.world.pass(50_000);
  expect([await nodes.announce(['n3']), nodes.bodies.length]).toEqual([false, 1]);
  await nodes.world.pass(11_000);
  nodes.response = { status: 410 };
  expect(await nodes.announce(['n3'])).toBe(true);
  expect(await nodes.announce([])).toBe(true);
  expect(nodes.bodies).toEqual([nodes.bodies[0], nodes.bodies[0]]);
});

/** docs/operate/operations.md has this request and its cost. */
const monitored = '/admin/tenants?limit=1';

async function monitoredFleet(vars = {}) {
  const fleet = new Fleet(1, vars);
  const send = (...request: Parameters<Fleet['request']>) =>
    fleet.world.settle(fleet.request(...request));
  await send('PUT', '/admin/tenants/acme');
  const { json } =
    (await send('POST', '/admin/tokens', { name: 'm', scope: 'tenants:read' })) ?? {};
  const check = async () => (await send('GET', monitored, undefined, json.token))?.status;
  return { fleet, check, registry: fleet.group('_system') };
}

test.for([1, 2, 3])("the monitor's request fails if only member %i is left", async (survivor) => {
  vi.spyOn(console, 'error').mockReturnValue();
  const { check, registry } = await monitoredFleet();
  expect(await check()).toBe(200);
  const isLost = (slot: number) => slot > 0 && slot <= 3 && slot !== survivor;
  registry.refuse = ({ from, to }) => isLost(from) || isLost(to);
  expect(await check()).toBeGreaterThanOrEqual(503);
  beginIsolate();
  expect(await check()).toBeGreaterThanOrEqual(503);
  registry.refuse = () => false;
  await expect.poll(check).toBe(200);
});

test('a check each minute costs about $0.30 a month, and wakes no tenant', async () => {
  const { fleet, check, registry } = await monitoredFleet();
  const sum = (of: (slot: number) => number) =>
    [1, 2, 3, 4, 5].reduce((all, at) => all + of(at), 0);
  const dollars = () =>
    0.15e-6 * (registry.traffic.length + sum((at) => registry.alarms(at).fired)) +
    1e-6 * sum((at) => registry.sql(at).counters.rowsWritten + registry.alarms(at).set.length);
  await fleet.world.pass(600_000);
  const [before, tenantCalls] = [dollars(), fleet.group('acme').traffic.length];
  const checks = 20;
  let awakeMs = 0;
  for (let n = 0; n < checks; n += 1) {
    registry.stopAll();
    beginIsolate();
    const startedMs = fleet.world.now;
    expect(await check()).toBe(200);
    // All five slots count as awake during the request.
    awakeMs += 5 * (fleet.world.now - startedMs);
    for (; registry.awakeCount > 0; await fleet.world.pass(10)) awakeMs += 10 * registry.awakeCount;
    await fleet.world.pass(startedMs + 60_000 - fleet.world.now);
  }
  const each = (dollars() - before + (awakeMs / 1_000) * 0.128 * 12.5e-6) / checks + 0.3e-6;
  expect(each * 30 * 24 * 60).toBeCloseTo(0.3, 1);
  expect(fleet.group('acme').traffic).toHaveLength(tenantCalls);
});
