import { createExecutionContext, env, runInDurableObject } from 'cloudflare:test';
import { expect, it } from 'vitest';
import { configOf } from '../../../src/common/settings/config.ts';
import { RaftNode } from '../../../src/entrypoints/member.ts';
import type { RaftNodeEnv } from '../../../src/node-do/raft-node.ts';
import { DiskDoor, KV, PeerDoor } from '../../../src/worker.ts';
import { allowSecondInstance } from './second-instance.ts';

class Inspected extends RaftNode {
  readonly variables = this.env;
  readonly config = () => configOf(this.currentEnv());
}

const inspect = (variables: object, use: (member: Inspected) => void) =>
  runInDurableObject(env.RAFT_NODE.getByName('inspected/1'), (_, state) => {
    allowSecondInstance(state);
    use(new Inspected(state, variables as RaftNodeEnv));
  });

it('a member accepts its variables with a line ending', () =>
  inspect({ ...env, QUOTA_BYTES: '1000000\r\n' }, (member) =>
    expect(member.config().quotaBytes).toBe(1_000_000),
  ));

it("a subclass sees the application's bindings, and may load a secret after its constructor", () => {
  const app = { ...env, NODES: 'red,green', ANALYTICS: {} };
  return inspect(app, (member) => {
    expect(member.variables).toMatchObject({ NODES: app.NODES, ANALYTICS: app.ANALYTICS });
    Object.assign(member.variables, { BACKUP_SECRET: 'loaded' });
    expect(member.config()).toMatchObject({ backupSecret: 'loaded', nodes: undefined });
    expect(app).not.toHaveProperty('BACKUP_SECRET');
  });
});

it.each([PeerDoor, DiskDoor, KV])("an entry point keeps the application's env", (Entry) => {
  const app = { ...env, ANALYTICS: {} };
  expect(new Entry(createExecutionContext(), app)).toHaveProperty('env.ANALYTICS');
});
