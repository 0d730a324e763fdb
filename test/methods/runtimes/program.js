/** Runs in Node, Bun and Deno, and must exit by itself. */
import assert from 'node:assert/strict';
import { env } from 'node:process';
import { connect } from 'quorate-client';
import { useAll as callAll, expected } from '../../client/everywhere.ts';

// A timer that is left behind would only delay the exit, so the program counts them.
const timers = new Set();
const { setTimeout: set, clearTimeout: clear } = globalThis;
globalThis.setTimeout = (run, ms, ...args) => {
  const timer = set(() => {
    timers.delete(timer);
    run(...args);
  }, ms);
  if (new Error().stack.split('\n')[2]?.includes('quorate-client')) timers.add(timer);
  return timer;
};
globalThis.clearTimeout = (timer) => {
  timers.delete(timer);
  clear(timer);
};

const db = connect(env.SERVICE, { tenant: env.TENANT });
const all = callAll(db);
await new Promise((resolve) => set(resolve));
assert.notEqual(timers.size, 0);
assert.deepEqual(await all, expected);
assert.equal((await db.config('flags/', { maxAge: '1h' })).get('beta'), false);

// The first burst finds out that the server accepts batches, and the others share requests.
const direct = connect(env.SERVICE, { tenant: env.TENANT });
const gateway = connect(env.GATEWAY, { tenant: env.TENANT, once: false });
for (const [key, client] of Object.entries({ direct, gateway }))
  for (let burst = 0; burst < 3; burst++) {
    const counts = await Promise.all(Array.from({ length: 20 }, () => client.increment(key)));
    const values = counts.map(({ value }) => value - 20 * burst).sort((a, b) => a - b);
    assert.deepEqual(
      values,
      Array.from({ length: 20 }, (_, at) => at + 1),
    );
  }

const behind = (first) => connect([first, env.SERVICE], { tenant: env.TENANT, once: false });
assert.equal((await behind(env.STOPPED).increment('n')).value, 1);
assert.equal((await behind(env.WITHOUT_TLS).increment('n')).value, 2);
await assert.rejects(behind(env.BROKEN).increment('n'), { outcome: 'unknown' });
assert.equal((await behind(env.BROKEN).increment('n')).value, 3);
assert.equal((await behind(env.SILENT).get('n', { timeout: '3s' })).value, '3');

// Each write loses the connection that the read has opened, and the runtime must not resend it.
const forgetful = connect(env.FORGETFUL, { once: false });
for (const [method, ...args] of [
  ['put', 'a', '1'],
  ['delete', 'a'],
  ['increment', 'a'],
]) {
  await forgetful.elect('locks/a', '').leader();
  await assert.rejects(forgetful[method](...args), { outcome: 'unknown' });
}
for (const client of [db, connect(env.MOVED, { tenant: env.TENANT })])
  for (const value of ['', 'é'.repeat(5_000)]) {
    await client.put('value', value);
    assert.equal((await client.get('value')).value, value);
    assert.equal((await client.delete('value')).deleted, 1);
  }
assert.equal(timers.size, 0);
