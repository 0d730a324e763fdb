/** Runs before each file of the workerd project. The files share a runtime, with its objects, caches and clock. */
import { env, reset, runInDurableObject } from 'cloudflare:test';
import { afterAll } from 'vitest';
import { resetMemoryBudget } from '../../src/common/memory/budget.ts';
import { memberName } from '../../src/common/protocol/member.ts';
import { restartSteadyClock } from '../../src/common/runtime/clock.ts';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
// The variables are those of the clone, which has the short names only once its entry point has loaded.
import '../../src/index.ts';

afterAll(async () => {
  await reset();
  // `reset` skips an object that has aborted, which would leave a shared tenant with one member and no quorum.
  for (const tenant of ['_system', 'default'])
    for (const slot of [1, 2, 3])
      await runInDurableObject(env.RAFT_NODE.getByName(memberName(tenant, slot)), () => {});
  await reset();
  restartSteadyClock();
  resetMemoryBudget();
  enterIsolate(new Isolate());
});
