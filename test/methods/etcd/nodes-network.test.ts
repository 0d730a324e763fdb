/**
 * Nodes of a cluster are partitioned from each other while clients can reach all of them. The
 * clients' history must be linearizable, so an isolated leader must not serve stale data.
 *
 * Each node has a network namespace. The test needs its own too, so that it does not change the
 * machine's network: unshare --net npm run test:etcd -- test/methods/etcd/nodes-network.test.ts
 *
 *   NODE_CUTS  5  the number of consecutive partitions
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { networkInterfaces } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { it } from 'vitest';
import { NodesLoad } from '../../support/nodes-load.ts';
import { Program } from '../../support/program.ts';
import { numberFromEnvironment } from '../../support/settings.ts';

const rounds = numberFromEnvironment('NODE_CUTS', 5);
const cutMs = 5_000;
const names = ['a', 'b', 'c'];
const hostOf = (at: number) => `10.77.0.${at + 1}`;

function run(line: string): void {
  const [command = '', ...args] = line.split(' ');
  execFileSync(command, args, { stdio: ['ignore', 'ignore', 'inherit'] });
}

const hasPrograms = ['ip -V', 'nft -v'].every(
  (line) => spawnSync(line.split(' ')[0] ?? '', [line.split(' ')[1] ?? '']).status === 0,
);
const hasOwnNamespace = Object.keys(networkInterfaces()).every((name) => name === 'lo');
if (!hasPrograms) console.log('No ip and nft on the PATH (Debian: iproute2, nftables).');
if (!hasOwnNamespace)
  console.log('This needs a network namespace of its own: unshare --net npm run …');

/** `use` gets the names of the namespaces. */
async function withNetworks(use: (namespaces: string[]) => Promise<void>): Promise<void> {
  const namespaces = names.map((name) => `quorate-${process.pid}-${name}`);
  run('ip link set lo up');
  run('ip link add hub type bridge');
  run('ip address add 10.77.0.254/24 dev hub');
  run('ip link set hub up');
  try {
    for (const [at, namespace] of namespaces.entries()) {
      run(`ip netns add ${namespace}`);
      run(`ip link add port${at} type veth peer name eth0 netns ${namespace}`);
      run(`ip link set port${at} master hub up`);
      run(`ip -n ${namespace} address add ${hostOf(at)}/24 dev eth0`);
      run(`ip -n ${namespace} link set eth0 up`);
      run(`ip -n ${namespace} link set lo up`);
    }
    await use(namespaces);
  } finally {
    for (const namespace of namespaces) spawnSync('ip', ['netns', 'delete', namespace]);
    run('ip link delete hub');
  }
}

/** Drops all packets between the node and the other nodes. Clients still reach it. */
function cutOff(namespace: string, at: number): void {
  const others = names.flatMap((_, other) => (other === at ? [] : [hostOf(other)])).join(', ');
  const rules = `table ip cut {
    chain in { type filter hook input priority 0; ip saddr { ${others} } drop; }
    chain out { type filter hook output priority 0; ip daddr { ${others} } drop; }
  }`;
  execFileSync('ip', ['netns', 'exec', namespace, 'nft', '-f', '-'], { input: rules });
}

it.skipIf(!hasPrograms || !hasOwnNamespace)(
  `${rounds} nodes are partitioned under load: the history is linearizable`,
  { timeout: 120_000 + rounds * 30_000 },
  async () => {
    await withNetworks(async (namespaces) => {
      const cluster = names.map((name, at) => `${name}=http://${hostOf(at)}:2380`).join();
      const programs = namespaces.map((namespace, at) => {
        const args = ['--name', names[at] ?? '', '--initial-cluster', cluster];
        const env = { HOST: hostOf(at), OPEN_DEFAULT: 'true' };
        return Program.start('scripts/serve.ts', {
          args,
          env,
          by: ['ip', 'netns', 'exec', namespace],
        });
      });
      try {
        const urls = await Promise.all(
          programs.map((program) => program.waitForOutput(/listening on (\S+)/)),
        );
        const load = new NodesLoad(urls);
        await load.untilWritten();
        const gaps: number[] = [];
        for (let round = 0; round < rounds; round += 1) {
          await load.untilFrames();
          // Slots 1 to 3 of the default tenant are on nodes 1 to 3.
          const at = (await load.leader()) - 1;
          const namespace = namespaces[at] ?? '';
          cutOff(namespace, at);
          gaps.push(await load.untilWritten());
          await sleep(cutMs);
          run(`ip netns exec ${namespace} nft delete table ip cut`);
          await load.untilWritten();
          await sleep(500);
        }
        console.log(`next acknowledged write after ms: ${JSON.stringify(gaps)}`);
        await load.finish();
      } finally {
        await Promise.all(programs.map((program) => program.stop('SIGKILL')));
      }
    });
  },
);
