import { expect, test } from 'vitest';
import { slotOfJoined } from '../../src/api/cluster/node-list.ts';
import type { TenantId } from '../../src/api/member.ts';
import { desiredVoters } from '../../src/control/placement.ts';
import type { GroupEnv } from '../../src/group/env.ts';
import { listOf } from './cluster.ts';

test('a group with more voters than nodes keeps none on a removed node', () => {
  const env = { NODE: '1', NODES: JSON.stringify({ ...listOf(3), version: 4, next: 5 }) };
  const removed = slotOfJoined(4);
  const group = { voters: [1, 2, 3, 4, removed] };
  const voters = desiredVoters(
    env as GroupEnv,
    'acme' as TenantId,
    group,
    { members: [] },
    { target: 'keep' },
  );
  expect(voters).toEqual(expect.arrayContaining([1, 2, 3]));
  expect(voters).not.toContain(removed);
});
