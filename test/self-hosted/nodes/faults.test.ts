/**
 * Nodes of a cluster are killed, or paused for some seconds, while clients write and read at all of
 * them. What the clients saw must be linearizable.
 *
 *   NODE_FAULTS  12  how many, one after another
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { it } from 'vitest';
import { withNodes } from '../../support/nodes.ts';
import { NodesLoad } from '../../support/nodes-load.ts';
import { Random } from '../../support/random.ts';
import type { Server } from '../../support/server.ts';
import { numberFromEnvironment } from '../../support/settings.ts';

const rounds = numberFromEnvironment('NODE_FAULTS', 12);
const pauseMs = 5_000;

it(`${rounds} nodes are killed or paused under load: the history is linearizable`, {
  tags: 'long',
  timeout: 300_000 + rounds * 20_000,
}, async () => {
  await withNodes(async (servers) => {
    const random = new Random(rounds);
    const load = new NodesLoad(servers.map(({ url }) => url));
    await load.untilWritten();
    const gaps = { kill: [] as number[], pause: [] as number[] };
    for (let round = 0; round < rounds; round += 1) {
      await load.untilFrames();
      // Slots 1 to 3 of the default tenant are on nodes 1 to 3.
      const slot = random.next() < 0.8 ? await load.leader() : random.integer(1, 3);
      const server = servers[slot - 1] as Server;
      const kind = round % 2 === 0 ? 'kill' : 'pause';
      const at = performance.now();
      if (kind === 'kill') await server.kill9();
      else process.kill(server.pid, 'SIGSTOP');
      gaps[kind].push(await load.untilWritten());
      if (kind === 'pause') {
        await sleep(Math.max(0, at + pauseMs - performance.now()));
        process.kill(server.pid, 'SIGCONT');
      } else await server.restart();
      await load.untilWritten();
    }
    console.log(`next acknowledged write after ms: ${JSON.stringify(gaps)}`);
    await load.finish();
  });
});
