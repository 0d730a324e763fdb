/** Scheduled calls. Only a store can schedule. */
import { sleep } from '../../../../src/common/runtime/clock.ts';
import type { Library } from '../../../support/released-client.ts';
import { group } from './tools.ts';

/** The functions that the members list. */
export const functionsOf = ({ procedure, task }: Library) => ({
  count: procedure('count', (tx, key: string) => void tx.increment(key)),
  save: task('save', async (key: string, { db, attempt, idempotencyKey }) => {
    await db.increment(key, { once: idempotencyKey });
    if (attempt === 1) throw new Error('the first attempt fails');
  }),
});

export const scheduled = group(
  { only: { opening: ['store', 'store-id'] } },
  {
    async schedule({ db, library, write }) {
      const { count, save } = functionsOf(library);
      const earlier = await write(
        db.transaction(async (tx) => {
          const call = await tx.scheduled(count, 'a');
          tx.increment('k');
          tx.schedule(count, 'counted', { id: 'a', after: '1s' });
          tx.schedule(save, 'saved');
          tx.cancel(count, 'b');
          return call;
        }),
      );
      await sleep(10_000);
      return earlier;
    },
    async 'schedule-repair'({ db, library, write }) {
      const { count } = functionsOf(library);
      const plan = library.procedure('plan', async (tx) => {
        if (await tx.scheduled(count, 'a')) return;
        tx.increment('k');
        tx.schedule(count, 'counted', { id: 'a', after: '1h' });
        tx.cancel(count, 'b');
      });
      await write(plan(db));
      return [
        (await db.scheduled.get(count, 'a'))?.state,
        (await Array.fromAsync(db.scheduled.list())).map(({ id }) => id),
        await db.scheduled.retry(count, 'a'),
        await db.scheduled.resume(),
        await db.scheduled.cancel(count, 'a'),
      ];
    },
  },
);
