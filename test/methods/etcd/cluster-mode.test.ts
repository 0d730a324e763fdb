/** Quorate on workerd's cluster mode. `runTrial` checks linearizability and watches. Only .ci/nightly runs this file. */
import { spawnSync } from 'node:child_process';
import { describe, expect, it } from 'vitest';
import { runTrial } from '../../support/cluster-mode/trial.ts';

const isInstalled = spawnSync('weed', ['version']).status === 0;
if (!isInstalled) console.log('No weed on the PATH (conda-forge: seaweedfs): nothing to run.');

describe.skipIf(!isInstalled)("workerd's cluster mode", { timeout: 300_000 }, () => {
  it.for(['kill', 'freeze'] as const)(
    "after a %s of the leader's process, another member leads before workerd moves the objects",
    async (fault) => {
      const { during, isQuorateFirst } = await runTrial({ fault, members: 1 });
      expect(during.elections).toBeGreaterThan(0);
      expect(isQuorateFirst).toBe(true);
    },
  );

  it.for(['kill', 'freeze'] as const)(
    'after a %s of a process with two members, the group loses its quorum but no write',
    async (fault) => {
      const { during } = await runTrial({ fault, members: 2 });
      expect(during.quorate.failures).toBeGreaterThan(0);
    },
  );
});
