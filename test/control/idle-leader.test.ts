// @module-tag nightly
/** A leader that restarts has forgotten which members are behind, and no client wakes an idle tenant. */
import { afterEach, expect, test, vi } from 'vitest';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { requestMove } from '../../src/control/members/group-move.ts';
import { Acme, minuteMs } from '../sim/fleet-members.ts';
import { restoreClock } from '../support/real-clock.ts';

afterEach(() => {
  restoreClock();
  vi.restoreAllMocks();
});

const moves = {
  'a resize': (acme: Acme) => acme.patch({ size: 3 }),
  'a new replica': (acme: Acme) => acme.patch({ replicas: ['apac'] }),
  'a move without a record': ({ fleet, context }: Acme) =>
    fleet.world.settle(requestMove(context, 'acme' as TenantId, { size: 3 })),
};

test.for(Object.entries(moves))('%s finishes wherever the leader crashes', async ([, start]) => {
  const stuck: number[] = [];
  for (let point = 1; ; point++) {
    const acme = await Acme.create({ size: 1 });
    let steps = 0;
    acme.group.onStep = (slot) => {
      if (slot === 1 && ++steps === point) acme.group.stop(slot, 'crash');
    };
    await start(acme);
    await acme.pass(5 * minuteMs);
    if (acme.fleet.registryKeys('due/').length > 0) stuck.push(point);
    if (steps < point) break;
  }
  expect(stuck).toEqual([]);
});
