/** What make-scheduled.ts and released-scheduled.test.ts share. Both run this application, each with its own code. */
import { type Client, connect } from '../../../client/index.ts';
import { type Deployment, until, variables } from './deployment.ts';

/** The format of the `scheduled-*.json` fixtures. */
export interface ScheduledDeployment {
  readonly files: Deployment['files'];
  /** A snapshot of the tenant `shop`, in base64. */
  readonly snapshot: string;
  readonly recordedAtMs: number;
  /** Each tenant's calls, as the release listed them just before it stopped. */
  readonly calls: Readonly<Record<string, Awaited<ReturnType<typeof callsOf>>>>;
  /** What `finishCalls` returned when the release itself continued from `files`. */
  readonly results: Awaited<ReturnType<typeof finishCalls>>;
}

/** `copy` is a clone of `origin`. `emptied` has had a call, and has none left. */
export const tenants = ['shop', 'origin', 'copy', 'emptied'] as const;

/** By this time after the recording, each call is due, unless it is weeks away. */
export const dueMs = 2 * 3_600_000;

/** The source for `workerAt`. Until `isRepaired`, the calls fail or hang as their inputs say. Each success counts itself under its call's identity. */
export const application = (isRepaired: boolean) => `
  import { NonRetryableError, procedure, task } from './client/index.ts';
  import service, { openTenant, withProcedures } from './src/worker.ts';
  function misbehave(input) {
    if (${isRepaired}) return;
    if (input?.is === 'failing') throw new Error('try again');
    if (input?.is === 'hopeless') throw new NonRetryableError('never');
    if (input?.is === 'hanging') return new Promise(() => {});
  }
  const count = (...parts) => ['ran', ...parts.map((part) => JSON.stringify(part))].join('/');
  const giveUp = procedure('giveUp', (tx, { id }) => void tx.increment('given-up/' + id));
  const release = procedure('release', (tx, input, { id, scheduledAt }) => {
    misbehave(input);
    tx.increment(count('release', id, scheduledAt, input));
  });
  const notify = task('notify', async (input, { id, scheduledAt, idempotencyKey, db }) => {
    await misbehave(input);
    await db.increment(count('notify', id, scheduledAt, input, idempotencyKey));
  }, { timeout: '5m', onFailure: giveUp });
  class Member extends withProcedures(release, notify) {}
  const router = { async fetch(request, env, ctx) {
    if (!request.url.endsWith('/schedule')) return service.fetch(request, env, ctx);
    const { tenant, calls } = await request.json();
    await openTenant(env, tenant, { timeout: '1m' }).transaction((tx) => {
      for (const [name, input, options] of calls) tx.schedule({ release, notify }[name], input ?? undefined, options);
    });
    return new Response();
  } };`;

export const open = (url: string, tenant: string): Client =>
  connect(url, { tenant, token: variables.API_TOKEN, timeout: '1m' });

export const callsOf = async (db: Client): Promise<Record<string, unknown>[]> =>
  JSON.parse(JSON.stringify(await Array.fromAsync(db.scheduled.list())));

/** Lets every call run that is due, failed or held. Returns each tenant's keys, and the times of its remaining calls. */
export async function finishCalls(url: string, recordedAtMs: number) {
  async function finish(tenant: string) {
    const db = open(url, tenant);
    await db.scheduled.resume();
    for await (const call of db.scheduled.list({ failed: true }))
      await db.scheduled.retry(call.function, call.id);
    const remaining = async () =>
      (await Array.fromAsync(db.scheduled.list())).map(({ id, scheduledAt }) => ({
        id,
        atMs: scheduledAt.getTime(),
      }));
    await until(async () => (await remaining()).every(({ atMs }) => atMs > recordedAtMs + dueMs));
    const { items } = await db.list({ start: '\0' });
    return { tenant, keys: items.map((item) => [item.key, item.text()]), calls: await remaining() };
  }
  return Promise.all(tenants.map(finish));
}
