/** The drill's actions that make many calls in one request, to find the platform's limits. */
import { steadyMs } from '../../api/clock.ts';
import type { DrillResult } from '../../api/drill.ts';

/** These are above the documented limits: 32 invocations, and 10,000 subrequests on the paid plan. */
const [bindingCalls, subrequestsMax] = [40, 10_100];

/** Cloudflare documents a limit of six calls that wait for their headers. */
export const tenAtOnce = <T>(call: () => Promise<T>) =>
  Promise.all(Array.from({ length: 10 }, call));

export async function probeBinding(kv: KVNamespace): Promise<DrillResult> {
  const key = 'binding';
  const steps = [
    (value: string) => kv.put(key, value),
    async (value: string) => (await kv.get(key)) === value,
    async () => (await kv.list({ prefix: key })).keys[0]?.name === key,
    () => kv.delete(key),
    async () => (await kv.get(key)) === null,
  ];
  for (let calls = 0; calls < bindingCalls; calls += 1)
    try {
      const isRight = await steps[calls % steps.length]?.(`${Math.floor(calls / steps.length)}`);
      if (isRight === false) return { calls, error: 'a read missed the preceding write' };
    } catch (error) {
      return { calls, error: String(error) };
    }
  return { calls: bindingCalls };
}

export async function probeSubrequests(call: () => Promise<unknown>, forMs: number) {
  const result: { calls: number; error?: string } = { calls: 0 };
  const untilMs = steadyMs() + forMs;
  await tenAtOnce(async () => {
    try {
      for (; result.calls < subrequestsMax && steadyMs() < untilMs; result.calls += 1) await call();
    } catch (error) {
      result.error ??= String(error);
    }
  });
  return result;
}
