/** The drill's actions that make several calls in one request, to find the platform's limits and delays. */

import type { Files } from '../../backup/files.ts';
import { type DrillResult, tenAtOnce } from '../../common/protocol/drill.ts';
import { steadyMs } from '../../common/runtime/clock.ts';

/** These are above the documented limits: 32 invocations, and 10,000 subrequests on the paid plan. */
const [bindingCalls, subrequestsMax] = [40, 10_100];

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

async function timed<T>(call: () => Promise<T>): Promise<{ result: T; ms: number }> {
  const sinceMs = steadyMs();
  const result = await call();
  return { result, ms: steadyMs() - sinceMs };
}

/** The second call takes only a round trip. The member's response to the first says whether it woke the member. */
export async function probeWake(send: () => Promise<DrillResult>): Promise<DrillResult> {
  const [first, second] = [await timed(send), await timed(send)];
  return first.result.calls === 1 ? { wake_ms: Math.max(0, first.ms - second.ms) } : {};
}

/** The purge of the scratch tenant deletes its folder. */
export async function probeBucket(files: Files, folder: string): Promise<DrillResult> {
  const times: number[] = [];
  while (times.length < 3) {
    const name = `${folder}/probe-${times.length}`;
    times.push((await timed(async () => files.write(name, new Uint8Array(1_000)))).ms);
  }
  return { write_ms: times.sort((a, b) => a - b)[1] };
}
