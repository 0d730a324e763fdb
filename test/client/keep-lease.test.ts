/** `put` with `lease: 'keep'`. */
import { expect } from 'vitest';
import { Conflict } from '../../client/index.ts';
import { virtual } from './transaction/virtual.ts';

const keep = { lease: 'keep' } as const;

virtual('the key keeps its deadline, and is not created again after it', async (tenant) => {
  const { db } = tenant;
  const { expiresAt } = await db.put('k', 1, { ttl: '10s' });
  const { revision, created } = await db.put('k', Uint8Array.of(0xff), keep);
  expect(created).toBe(false);
  expect(await db.get('k')).toMatchObject({ revision, expiresAt, value: Uint8Array.of(0xff) });
  await tenant.sleep(11_000);
  await expect(db.put('k', 3, keep)).rejects.toMatchObject({
    code: 'key-not-found',
    outcome: 'not-applied',
    message: expect.stringMatching(/k is missing or has expired.*omit lease: 'keep'/),
  });
  await expect(db.put('k', 3, { ...keep, ttl: '1s' })).rejects.toThrow('omit one');
  expect(await db.get('k')).toBeNull();
});

virtual('ifRevision still guards the write', async ({ db }) => {
  const first = await db.put('k', 1, { ...keep, ifRevision: 0 });
  expect(first.created).toBe(true);
  const large = 'x'.repeat(20_000);
  const { revision } = await db.put('k', large, { ...keep, ifRevision: first.revision });
  const error = await db.put('k', 3, { ...keep, ifRevision: first.revision }).catch((e) => e);
  expect(error).toBeInstanceOf(Conflict);
  expect(error).toMatchObject({ revision, outcome: 'not-applied' });
  expect((await db.get('k'))?.text()).toBe(large);
});

virtual('a repeat with the same idempotency key writes once', async ({ db }) => {
  await db.put('k', 1);
  const put = () => db.put('k', 2, { ...keep, once: 'mine' });
  expect(await put()).toEqual(await put());
});
