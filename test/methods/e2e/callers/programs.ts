/** The programs of callers.test.ts. They run in workerd. */
import { type Caller, call } from '../../../support/callers/worker.ts';

const traces: Record<string, string[]> = {};

/** Records how far it gets with two calls, which do not involve Quorate. */
export function traced({ ctx }: Caller, { id = '', isKept = false, pauseMs = 0 }) {
  const trace: string[] = [];
  traces[id] = trace;
  const work = (async () => {
    try {
      await call(async () => trace.push('first'));
      await scheduler.wait(pauseMs);
      await call(async () => trace.push('second'));
    } finally {
      trace.push('finally');
    }
  })();
  if (isKept) ctx.waitUntil(work);
  return work;
}

export const traceOf = (_: Caller, id: string) => traces[id];

export async function putAndGet({ db, kv }: Caller, key: string) {
  await db.put(key, 'value');
  return kv.get(key);
}
