/** A leader whose storage refuses writes cannot save a higher term. */
import { expect, it } from 'vitest';
import type { Message } from '../../src/raft/types.ts';
import { groupLedBy } from './support/group.ts';

it.each([
  ['a read-only leader ignores', true, 'leader'],
  ['a writable leader is deposed by', false, 'follower'],
])('%s a reply with a higher term', (_, isReadOnly, role) => {
  const group = groupLedBy('A');
  group.propose('A');
  group.settle();
  const reply = group.sent.findLast(({ type }) => type === 'appendReply') as Message;
  const leader = group.core('A');
  leader.setReadOnly(isReadOnly);
  leader.step({ ...reply, term: reply.term + 1 } as Message, group.now);
  expect([leader.role, leader.term]).toEqual([role, isReadOnly ? reply.term : reply.term + 1]);
});
