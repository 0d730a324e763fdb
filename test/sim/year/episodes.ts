/** The bursts and faults of a year. Each round runs all of them, in a random order. */
import { expect } from 'vitest';
import { quorateStorage } from '../../../client/entries/better-auth.ts';
import { rateLimiter, tokenBucket } from '../../../client/entries/rate-limit.ts';
import { type Application, day, hour, minute, root, second } from './application.ts';
import { quotaBytes, slots } from './nodes.ts';
import { visits } from './visits.ts';

type Episode = (app: Application, round: number) => Promise<void>;

/** Each round uses the next of these. */
const clockErrorsMs = [400 * day, -2 * day, 2 * hour, -400 * day, 40 * day];

/** Thousands of long sessions that end early, each with its own deadline. */
const shortVisits: Episode = async (app) => {
  const prefix = `${root}guest/`;
  for (let batch = 0; batch < 40; batch++) {
    const puts = Array.from(
      { length: 100 },
      (_, n) => [`${prefix}${batch}-${n}`, 'guest', 30 * day + n * second] as const,
    );
    const then = puts.map(
      ([key, value, ttlMs]) => ({ type: 'put', key, value, ttl: `${ttlMs}ms` }) as const,
    );
    await app.write(puts, () => app.db.txn({ then }));
    await app.remove(prefix);
  }
};

/** The service stores each response for retries. Together, they are larger than the quota. */
const conditionalWrites: Episode = async (app) => {
  const key = `${root}cart`;
  await app.put(key, app.text(3_000), hour);
  const compare = [{ key, target: 'version', op: '>', value: 0 }] as const;
  const then = [
    { type: 'get', key },
    { type: 'put', key: 'checkout', value: 'done' },
  ] as const;
  const checkOut = () => app.attempt(() => app.db.txn({ compare, then }));
  for (let wave = 0; wave < 30; wave++) await Promise.all(Array.from({ length: 8 }, checkOut));
};

/** A few revisions that are larger than the quota together. */
const largeValues: Episode = async (app) => {
  for (let n = 0; n < 20; n++) await app.put(`${root}report`, app.text(40_000), hour);
};

/** Live data fills the tenant, and then expires. */
const flood: Episode = async (app) => {
  let count = 0;
  while (await app.put(`${root}upload/${count}`, app.text(8_000), 2 * hour)) {
    count += 1;
    expect(app.liveBytes, 'live bytes').toBeLessThan(1.5 * quotaBytes);
  }
  await app.audit();
  await app.nodes.sleep(3 * hour);
};

/** Sign-ins fill the tenant and keep coming. Reads, sign-outs and resets must work at the first attempt. */
const signInFlood: Episode = async (app) => {
  const prefix = `${root}crowd/`;
  const sessions = quorateStorage(app.db, { prefix });
  const limits = { crowd: tokenBucket({ limit: 100, per: '1m' }) };
  const limiter = rateLimiter(app.db, { limits, onOutage: 'admit' });
  const value = app.text(3_000);
  let count = 0;
  const isRefused = () =>
    sessions.set(`${count++}`, value, hour / second).then(
      () => false,
      (error) => {
        expect(error).toMatchObject({ code: 'space-quota' });
        return true;
      },
    );
  await app.nodes.sleep(2 * minute);
  for (let user = 0; user < 12; user += 2) {
    // Concurrent sign-ins overfill the tenant, so that not even a counter fits.
    while ((await Promise.all(Array.from({ length: 4 }, isRefused))).includes(false))
      expect(count * value.length, 'bytes of sign-ins').toBeLessThan(3 * quotaBytes);
    const guard = limiter.guard(`${user}`);
    expect(await sessions.get(`${user}`)).toBe(value);
    expect(await sessions.increment(`${user}|/get-session`, 60)).toBe(1);
    expect((await guard.get(prefix + user)).result?.text()).toBe(value);
    expect((await guard.delete(prefix + user)).result?.deleted).toBe(1);
    expect(await sessions.getAndDelete(`${user + 1}`)).toBe(value);
    await limiter.reset(`${user}`);
    await app.nodes.sleep(30 * second);
  }
  await app.remove(prefix);
};

/** A list reads its second page after many small writes to a nearly full tenant. */
const slowReader: Episode = async (app) => {
  const prefix = `${root}archive/`;
  let count = 0;
  while (await app.put(`${prefix}${count}.`, app.text(8_000), 2 * hour)) count += 1;
  for (let n = 0; n < 9; n++) await app.remove(`${prefix}${n}.`);
  await app.put(`${root}tick`, 'start');
  await app.nodes.sleep(10 * minute);
  const { cursor } = await app.db.list({ prefix }, { limit: 1 });
  const tick = (_: unknown, n: number) => app.put(`${root}tick/${n}`, 'x');
  for (let wave = 0; wave < 22; wave++) {
    await Promise.all(Array.from({ length: 10 }, tick));
    await app.nodes.sleep(200);
  }
  const { items } = await app.db.list({ prefix }, { cursor: cursor ?? undefined });
  expect(items).toHaveLength(count - 10);
  await app.remove(prefix);
};

const restarts: Episode = async (app) => {
  const { tenant } = app.nodes;
  const crash = async () => {
    await app.nodes.sleep(20);
    tenant.stop(tenant.leader() ?? 1, 'crash');
  };
  await Promise.all([visits(app, 3), crash()]);
  await app.nodes.sleep(minute);
  tenant.stopAll();
};

/** The node with the wrong clock gets the clone's first member. */
const cloneWithWrongClock: Episode = async (app) => {
  const { nodes } = app;
  nodes.setClock(1, 400 * day);
  const name = `copy-${app.text(8)}`;
  const path = `/admin/tenants/${name}`;
  const cloned = await nodes.request('POST', '/admin/tenants/default/clone', { as: name });
  expect(cloned?.status, cloned?.json?.detail).toBeLessThan(300);
  await nodes.sleep(minute);
  await app.audit(app.connect({ tenant: name }));
  await nodes.request('DELETE', path);
  await nodes.request('DELETE', `${path}?purge=1&id=${cloned?.json.id}`);
  nodes.setClock(1, 0);
  await nodes.sleep(minute);
};

/** The leader's clock is wrong for a while. What happens next varies, because the first request notices it. */
const wrongClock: Episode = async (app, round) => {
  const { nodes } = app;
  const next = [() => app.audit(), () => visits(app, 2)];
  for (const [n, work] of next.entries()) {
    await visits(app, 2);
    const slot = nodes.tenant.leader() ?? 1;
    nodes.setClock(slot, clockErrorsMs[(round + n) % clockErrorsMs.length] as number);
    await work();
    await nodes.sleep(20 * minute);
    await app.audit();
    nodes.setClock(slot, 0);
    await nodes.sleep(minute);
  }
};

/** Only two nodes run, and their clocks disagree. Keys without a deadline must keep working. */
const noMajorityOfClocks: Episode = async (app) => {
  const { nodes, db } = app;
  await visits(app, 1);
  const leader = nodes.tenant.leader() ?? 1;
  const down = app.random.pick(slots.filter((slot) => slot !== leader));
  nodes.tenant.refuse = ({ from, to }) => from === down || to === down;
  nodes.tenant.stop(down, 'crash');
  const refusal = { retryable: true, outcome: 'not-applied' };
  // By a slow clock, no key is overdue.
  nodes.setClock(leader, -2 * day);
  await expect(db.list({ prefix: root }, { timeout: '5s' })).rejects.toMatchObject(refusal);
  nodes.setClock(leader, 400 * day);
  await expect(db.list({ prefix: root }, { timeout: '5s' })).rejects.toMatchObject(refusal);
  await expect(db.put('code', '1', { ttl: '1m', timeout: '5s' })).rejects.toMatchObject(refusal);
  await app.put(`${root}notice`, app.text(20));
  nodes.tenant.refuse = () => false;
  await nodes.sleep(minute);
  await app.audit();
  nodes.setClock(leader, 0);
  await nodes.sleep(minute);
};

const fastCaller: Episode = async (app) => {
  const limiter = rateLimiter(app.db, { limits: { team: tokenBucket({ limit: 9, per: '1m' }) } });
  const { now } = Date;
  Date.now = () => now() + hour;
  await app.attempt(() => limiter.consume('all'));
  Date.now = now;
  await app.attempt(async () => {
    expect((await limiter.consume('all')).allowed, 'admitted after a fast caller').toBe(true);
  });
};

export const episodes: Readonly<Record<string, Episode>> = {
  shortVisits,
  conditionalWrites,
  largeValues,
  flood,
  signInFlood,
  slowReader,
  restarts,
  wrongClock,
  cloneWithWrongClock,
  noMajorityOfClocks,
  fastCaller,
};
