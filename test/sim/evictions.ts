/** Makes a group forget its stored responses as early as it may, as a busy or full tenant does. */
import { onceRepeatedMs } from '../../src/common/protocol/limits.ts';
import { reclaimRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { encodeCommand } from '../../src/node-do/commands.ts';
import type { SlotState } from '../../src/node-do/slot/state.ts';
import type { Cluster } from './cluster.ts';

const timeoutMs = 2_000;

/** `wake` sends the group a request. A leader that stops meanwhile may leave some responses. */
export async function evictResponses(group: Cluster, wake: () => Promise<unknown>): Promise<void> {
  await wake();
  const evictions = [...group.running].map(async (instance) => {
    const { member, platform } = (instance.member as unknown as { state: SlotState }).state;
    if (member?.core.role !== 'leader') return;
    const deadline = platform.now() + timeoutMs;
    if (!(await member.mayWriteRules(reclaimRulesVersion, deadline))) return;
    const value = { timeMs: BigInt(platform.wallTime()), ageMs: BigInt(onceRepeatedMs) };
    const command = encodeCommand({ case: 'evictResponses', value });
    // Each command evicts an eighth of them.
    await Promise.all(Array.from({ length: 40 }, () => member.propose(command, deadline)));
  });
  const timeout = new Promise<void>((resolve) => group.world.schedule(timeoutMs, resolve));
  await Promise.race([Promise.all(evictions), timeout]);
}
