// @module-tag long
/** The other survivors of a group that is recovered from one member. */
import { expect, it, vi } from 'vitest';
import { Bucket, Deployment } from '../sim/disaster.ts';
import { key, path } from './cluster.ts';
import { stateOf } from './lost-majority.ts';

/** Only members 4 and 5 of five survive. */
async function loseQuorum(isMember5Behind: boolean) {
  vi.spyOn(console, 'error').mockImplementation(() => {});
  const site = new Deployment(new Bucket(), { BACKUP_EVERY: '' });
  await site.must('PUT', path, { size: 5 });
  await site.world.pass(1_000);
  const group = site.group('acme');
  if (isMember5Behind) group.refuse = ({ from, to }) => from === 5 || to === 5;
  await site.must('PUT', key, 'old');
  await site.world.pass(1_000);
  group.refuse = ({ from, to }) => [from, to].some((slot) => [1, 2, 3].includes(slot));
  const { groupId } = group.status(4);
  const recover = (fields: object) =>
    site.call('POST', '/t/acme/v1/recover', { group: groupId, ...fields });
  return { group, recover };
}

it('reachable survivors leave the old group, the others are listed, and a repeat succeeds', async () => {
  const { group, recover } = await loseQuorum(false);
  expect((await recover({ place: 5, successor: 4 })).status).toBe(412);
  const { json } = await recover({ place: 4 });
  expect(json.remaining).toMatchObject([{ place: 1 }, { place: 2 }, { place: 3 }]);
  expect(stateOf(group, 5)).toBe('empty');
  const repeat = await recover({ place: 5, successor: 4 });
  expect([repeat.status, repeat.json.group]).toEqual([200, json.group]);
});

it('a survivor with a longer log keeps its data until the operator names it', async () => {
  const { group, recover } = await loseQuorum(true);
  const { json } = await recover({ place: 5 });
  const detail = 'it may have writes that the recovered member lacks';
  expect(json.remaining).toContainEqual({ place: 4, detail });
  expect(stateOf(group, 4)).toBe('stopped');
  expect((await recover({ place: 4, successor: 5 })).status).toBe(200);
  expect(stateOf(group, 4)).toBe('empty');
});

it('a survivor keeps an acknowledged write that the longer log of a former leader lacks', async () => {
  vi.spyOn(console, 'error').mockImplementation(() => {});
  const site = new Deployment(new Bucket(), { BACKUP_EVERY: '' });
  await site.must('PUT', path, { size: 5 });
  await site.must('PUT', key, 'old');
  const group = site.group('acme');
  const former = group.leader() as number;
  const crosses = (side: number[]) => (call: { from: number; to: number }) =>
    call.from > 0 && call.to > 0 && side.includes(call.from) !== side.includes(call.to);
  group.refuse = crosses([former]);
  const pending = Array.from({ length: 8 }, async (_, n) => {
    await new Promise((resolve) => setTimeout(resolve, 20 * n));
    await site.request('PUT', `${key}${n}?timeout=1s`, 'never committed');
  });
  await site.world.settle(Promise.all(pending));
  group.refuse = ({ from, to }) => from === former || to === former;
  await site.must('PUT', `${key}?timeout=30s`, 'acknowledged');
  const other = [1, 2, 3, 4, 5].find(
    (slot) => group.status(slot).role === 'follower' && slot !== former,
  ) as number;
  group.refuse = ({ from, to }) =>
    [from, to].some((slot) => slot > 0 && slot !== former && slot !== other);
  await site.call('GET', `${key}?timeout=10s`);
  const [stale, sound] = [group.status(former), group.status(other)];
  expect(stale.lastIndex).toBeGreaterThanOrEqual(sound.lastIndex);
  expect(stale.term).toBe(sound.term);
  const { json } = await site.call('POST', '/t/acme/v1/recover', {
    group: stale.groupId,
    place: former,
  });
  expect(json.remaining).toContainEqual(expect.objectContaining({ place: other }));
  expect(stateOf(group, other)).toBe('stopped');
});
