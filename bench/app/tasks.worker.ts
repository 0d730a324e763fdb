/**
 * Backlogs of tasks. /schedule/NAME/FROM/TO/TIME schedules the calls with those IDs, and /put writes a key.
 * `env.REQUEST` is a slow request, and `env.DONE` reports the end of a task.
 */
import { type TaskContext, task } from 'quorate/client';
import { openTenant, withProcedures } from 'quorate/worker';

export interface TaskBindings {
  REQUEST(ms: number, signal: AbortSignal): Promise<void>;
  DONE(): void;
}

const bindingsOf = (env: object) => env as TaskBindings;

const works = {
  put: ({ db, id }: TaskContext) => db.put(`done/${id}`, 1),
  slow: ({ env, signal }: TaskContext) => bindingsOf(env).REQUEST(20_000, signal),
  several: ({ env, signal }: TaskContext) =>
    Promise.all(Array.from({ length: 5 }, () => bindingsOf(env).REQUEST(4_000, signal))),
};

/** Each kind has a function with the default concurrency, and one with the highest. */
const tasks = new Map(
  Object.entries(works).flatMap(([kind, work]) => {
    const run = async (_: undefined, context: TaskContext) => {
      await work(context);
      bindingsOf(context.env).DONE();
    };
    return [
      [kind, task(kind, run)],
      [`${kind}-wide`, task(`${kind}-wide`, run, { concurrency: 128 })],
    ] as const;
  }),
);

export class RaftNode extends withProcedures(...tasks.values()) {}

export default {
  async fetch({ url }: Request, env: object) {
    const [, , name = '', from, to, at] = new URL(url).pathname.split('/');
    const [db, work] = [openTenant(env, 'default'), tasks.get(name)];
    if (!work) return Response.json(await db.put('key', 1));
    await db.transaction((tx) => {
      for (let id = Number(from); id < Number(to); id++)
        tx.schedule(work, undefined, { id, at: Number(at) });
    });
    return new Response('Scheduled');
  },
};
