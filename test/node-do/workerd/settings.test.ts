import { env, runInDurableObject } from 'cloudflare:test';
import { expect, it } from 'vitest';
import { configOf } from '../../../src/api/config.ts';
import { RaftNode, type RaftNodeEnv } from '../../../src/node-do/raft-node.ts';

class Inspected extends RaftNode {
  readonly variables = this.env;
}

it('a member accepts its variables with a line ending', async () => {
  const saved = { ...env, QUOTA_BYTES: '1000000\r\n' } as RaftNodeEnv;
  const quota = await runInDurableObject(
    env.RAFT_NODE.getByName('line-endings/1'),
    (_, state) => configOf(new Inspected(state, saved).variables).quotaBytes,
  );
  expect(quota).toBe(1_000_000);
});
