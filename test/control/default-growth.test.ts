// @module-tag long
/** With MEMBERS=1, `default` grows to every node, even if the cluster is rolled back meanwhile. */
import { expect, it } from 'vitest';
import { defaultTenant, systemTenant } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { shrinkToSlot } from '../../src/control/members/group-move.ts';
import { balanceGroup, growBuiltInGroups } from '../../src/control/nodes/balance.ts';
import type { ControlContext } from '../../src/control/registry.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { groupStatus } from '../../src/group/status.ts';
import { listOf } from './cluster.ts';
import { RollbackNodes } from './rollback.ts';

const beginnings: Record<string, (context: ControlContext) => Promise<unknown>> = {
  'the start of a member': ({ env }) => growBuiltInGroups(env, defaultTenant),
  'the rebalancing job': async (context) =>
    balanceGroup(context, await groupStatus(context.env, defaultTenant)).catch(() => {}),
};

it.each(Object.entries(beginnings))(
  '0.5.0 finishes the growth that %s has begun',
  async (_, begin) => {
    const nodes = await new RollbackNodes(listOf(3), { MEMBERS: '1' }).start();
    await nodes.call('PUT', '/v1/kv/k', 1);
    const env = nodes.envOf(nodes.group(systemTenant).instance(1));
    const context = () => ({ env, deadline: startDeadline(5_000, steadyMs()) });
    await nodes.world.settle(shrinkToSlot(context(), defaultTenant, 1));
    const group = nodes.group(defaultTenant);
    group.refuse = ({ to }) => to > 1;
    await nodes.world.settle(begin(context()));
    expect(nodes.members(defaultTenant)).toHaveLength(1);
    nodes.rollBack('0.5.0');
    await nodes.world.pass(60_000);
    group.refuse = () => false;
    await nodes.world.pass(600_000);
    nodes.expectMembersOn(defaultTenant, [1, 2, 3]);
  },
);
