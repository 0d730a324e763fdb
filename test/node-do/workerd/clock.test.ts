/** This test has a file of its own, because every object in the runtime sees the clock that it sets back. */
import { env, SELF } from 'cloudflare:test';
import { expect, it, onTestFinished, vi } from 'vitest';
import type { MemberStatus } from '../../../src/common/protocol/member.ts';
import { readEnv, withConfig } from '../../../src/common/settings/config.ts';
import { waits } from '../../support/waits.ts';

const base = 'http://quorate/t/set-back';

const put = (value: string) =>
  SELF.fetch(`${base}/v3/kv/put`, {
    method: 'POST',
    body: JSON.stringify({ key: btoa('a'), value: btoa(value) }),
  });

async function boot(): Promise<number> {
  const response = await SELF.fetch(`${base}/v1/status`);
  return (await response.json<{ members: MemberStatus[] }>()).members[0]?.boot ?? 0;
}

it('a self-hosted member restarts if its clock is set back, because its timers fire late', {
  meta: { uncaught: ['the clock was set back'] },
}, async () => {
  const selfHosted = withConfig(readEnv(env), { platform: 'self-hosted' });
  // All test files share `env`.
  const added = Reflect.ownKeys(selfHosted).filter((key) => !(key in env));
  Object.assign(env, selfHosted);
  onTestFinished(() => {
    for (const key of added) Reflect.deleteProperty(env, key);
  });
  expect((await put('1')).status).toBe(200);
  const before = await boot();
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() - 3_600_000 });
  try {
    const putAgain = async () => expect((await put('2')).status).toBe(200);
    await vi.waitFor(putAgain, waits.recovery);
    expect(await boot()).toBeGreaterThan(before);
  } finally {
    vi.useRealTimers();
  }
});
