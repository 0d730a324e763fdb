/** A router with an old hint opens its watches at a member that may not know of a new token yet. */
import { expect, it } from 'vitest';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { groupOf } from '../../src/group/group.ts';
import { Acme, europe } from '../sim/fleet-members.ts';

const router = 0;

it.each([
  ['a follower that lags', 2, 'slow'],
  ['a follower that is cut off from its peers', 2, 'cut off'],
  ['a leader that does not know of its successor', 1, 'cut off'],
])('%s does not refuse a watch with a new token', async (_, slot, fault) => {
  const acme = await Acme.create({ regions: europe });
  const { fleet, group } = acme;
  const createToken = async () =>
    (await acme.request('POST', '/t/acme/v1/tokens', { scope: 'read' }))?.json;
  const revoked = await createToken();
  await acme.request('DELETE', `/t/acme/v1/tokens/${revoked.id}`);
  await acme.pass(5_000);
  expect(group.leader()).toBe(1);
  const cached = groupOf('acme' as TenantId);
  const hint = cached.hint && { ...cached.hint, slot };

  const isAffected = (from: number, to: number) => from !== router && [from, to].includes(slot);
  if (fault === 'slow') fleet.latencyMs = (from, to) => (isAffected(from, to) ? 125 : 1);
  else group.drop = ({ from, to }) => [from, to].includes(slot);
  await acme.request('GET', '/t/acme/v1/kv/k');
  const { token } = await createToken();
  if (fault === 'cut off') group.drop = ({ from, to }) => isAffected(from, to);
  expect(group.appliedIndex(slot)).toBeLessThan(
    Math.max(...[1, 2, 3].map((each) => group.appliedIndex(each))),
  );

  const statusWith = async (secret: string) => {
    cached.hint = hint;
    const headers = { authorization: `Bearer ${secret}` };
    const request = new Request('http://localhost/t/acme/v1/watch?key=k', { headers });
    return (await fleet.world.settle(fleet.stream(request))).status;
  };
  expect(await statusWith(token)).toBe(200);
  expect(await statusWith(revoked.token)).toBe(401);
  // Without a quorum, no member can tell whether an unknown token is new.
  group.drop = ({ from }) => from !== router;
  expect(await statusWith(revoked.token)).toBe(503);
});
