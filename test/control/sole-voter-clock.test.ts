/** A group with one voter checks its clock while the registry is down (consensus rule 21). */
import { expect, test } from 'vitest';
import { nodeHeaders, pingStatus } from '../../self-hosted/common/nodes.ts';
import { systemTenant } from '../../src/common/protocol/member.ts';
import { isSoleVotersClockWrong } from '../../src/control/agreed-time.ts';
import { listOf, Nodes } from './cluster.ts';

/** How far another node's clock is ahead, or why it reports none. */
type Other = number | 'down' | '0.5.0';
const hourMs = 3_600_000;

test.each<[Other[], boolean, string]>([
  [[0, 'down'], false, 'right'],
  [[0, hourMs], false, 'right'],
  [[hourMs, 'down'], false, 'wrong'],
  [[hourMs, 'down'], true, 'wrong'],
  [[-hourMs, -hourMs, 0], false, 'wrong'],
  [['down', 'down'], false, 'unconfirmed'],
  [['down', 'down'], true, 'right'],
  [[], false, 'right'],
  [['0.5.0', 0], false, 'right'],
  [['0.5.0', 'down'], true, 'unconfirmed'],
])(
  'beside the nodes %j (recovered: %s), the clock is %s',
  async (others, isRecovered, expected) => {
    const SERVING_TIME = { fetch: async () => new Response('0') } as never;
    const nodes = new Nodes(listOf(others.length + 1), { SERVING_TIME, SERVING_SINCE: '1' });
    await nodes.world.pass(2 * hourMs);
    const registry = nodes.group(systemTenant);
    registry.drop = () => true;
    const fetch = async (_: string, init: RequestInit) => {
      const sent = new Headers(init.headers);
      const other = others[Number(sent.get(nodeHeaders.node)) - 2] ?? 'down';
      if (other === 'down' || sent.has(nodeHeaders.member)) throw new Error('connection refused');
      const headers = other === '0.5.0' ? {} : { [nodeHeaders.time]: String(Date.now() + other) };
      return new Response(null, { status: pingStatus, headers });
    };
    const env = { ...nodes.envOf(registry.instance(1)), NETWORK: { fetch } as never };
    const verdict = isSoleVotersClockWrong(env, isRecovered).then(
      (isWrong) => (isWrong ? 'wrong' : 'right'),
      () => 'unconfirmed',
    );
    expect(await nodes.world.settle(verdict)).toBe(expected);
  },
);
