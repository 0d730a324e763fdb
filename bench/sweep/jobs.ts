/** What the two Workers have in common. The path is /JOB/KEYS, and each number of keys has its own store. */

/** These jobs only prepare others. */
type Preparation = 'seed' | 'fillOld' | 'fillFeed' | 'putBlob' | 'fillLots';

export type Job =
  | Preparation
  | ('get' | 'getMany' | 'list' | 'getLarge' | 'getBlob')
  | ('put' | 'putPlain' | 'putTtl' | 'putLarge' | 'putAll' | 'deletePrefix')
  | ('increment' | 'update' | 'transaction' | 'procedure' | 'schedule')
  | ('withLock' | 'rememberMiss' | 'rememberHit')
  | ('listPage' | 'select' | 'aggregate' | 'build' | 'reserve')
  | ('watch' | 'changes' | 'live' | 'create');

/** `keys` is the number of users in the store. A job's other sizes are multiples of it. */
export type Jobs<Store, Env> = Record<
  Job,
  (store: Store, keys: number, env: Env) => Promise<unknown>
>;

export const storeNameOf = (keys: number) => `keys-${keys}`;

/** Waits for work that runs in the background. The checks are rare, because their CPU time counts too. */
export async function until(isDone: () => Promise<boolean>): Promise<void> {
  do await scheduler.wait(250);
  while (!(await isDone()));
}

export function serveJobs<Store, Env>(
  jobs: Jobs<Store, Env>,
  open: (env: Env, name: string) => Store,
) {
  return {
    async fetch({ url }: Request, env: Env): Promise<Response> {
      const [, job, keys] = new URL(url).pathname.split('/');
      if (job === 'health') return new Response('ok');
      try {
        await jobs[job as Job](open(env, storeNameOf(Number(keys))), Number(keys), env);
        return Response.json(null);
      } catch (error) {
        return new Response(String(error), { status: 500 });
      }
    },
  };
}
