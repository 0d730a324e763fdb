/** No simulator loads the Durable Object's class, so this test pins what it provides in each kind of deployment. */
import { env, runInDurableObject } from 'cloudflare:test';
import { expect, it, vi } from 'vitest';
import { RaftNode as DevNode } from '../../../scripts/dev/worker.ts';
import { setDiskSpace } from '../../../self-hosted/common/disk.ts';
import { ownBindingsName } from '../../../src/common/settings/config.ts';
import { RaftNode } from '../../../src/index.ts';
import type { Platform } from '../../../src/node-do/platform.ts';
import { allowSecondInstance } from './second-instance.ts';

const service = (status: number) => ({ fetch: async () => new Response(null, { status }) });
const local = { [ownBindingsName]: 'true', SERVING_SINCE: '1' };
const server = { ...local, NOTES: service(404), DATA_FILES: service(200) };

/** Node 4 has inherited the whole ring except its last position, whose node 3 has left. It is now leaving too. */
const list = {
  version: 7,
  next: 7,
  ring: [4, 4, 3].map((node) => ({ node, since: node === 4 ? 5 : 1 })),
  nodes: [4, 5, 6].map((number) => ({
    number,
    name: `n${number}`,
    url: `http://n${number}.invalid`,
    ...(number === 4 && { leaving: '4' }),
  })),
};
const node = { ...server, NODES: JSON.stringify(list), NODE: '4', NETWORK: service(503) };

const onCloudflare = {
  hasRegions: true,
  hasDisk: false,
  isDiskFull: false,
  hasRoom: true,
  clockSetAt: undefined,
  hasOwnClock: false,
  comparesClock: false,
  hasGauges: false,
  hasSharedLink: false,
  mayFound: undefined,
  topology: null,
  checksReturn: undefined,
};

const onServer = {
  ...onCloudflare,
  hasRegions: false,
  hasDisk: true,
  isDiskFull: true,
  hasRoom: false,
  clockSetAt: 0,
  comparesClock: true,
  hasGauges: true,
  mayFound: true,
  topology: {
    furtherSlots: [],
    founderSlots: [1, 2, 3, 4, 5],
    isLeaving: false,
    isInherited: false,
    witnessSlots: [],
    nodeName: undefined,
    isOnRemovedNode: false,
  },
  checksReturn: false,
};

const inCluster = {
  ...onServer,
  hasOwnClock: true,
  hasSharedLink: true,
  mayFound: false,
  topology: {
    furtherSlots: [1004, 1005, 1006],
    founderSlots: [1005, 1006],
    isLeaving: true,
    isInherited: true,
    witnessSlots: [1005, 1006],
    nodeName: 'n4',
    isOnRemovedNode: true,
  },
  checksReturn: true,
};

/** The disk is full during this call, which only a self-hosted member may notice. */
function diskOf(platform: Platform) {
  setDiskSpace({ room: 'none', freeBytes: 0 });
  const seen = { isDiskFull: platform.isDiskFull(), hasRoom: platform.hasRoomFor(1) };
  setDiskSpace({ room: 'enough', freeBytes: Number.POSITIVE_INFINITY });
  return { hasDisk: platform.disk !== null, ...seen };
}

async function servicesOf(platform: Platform) {
  const { topology } = platform;
  return {
    ...diskOf(platform),
    hasRegions: platform.hasRegions,
    clockSetAt: await platform.clockSetAt?.(),
    hasOwnClock: platform.hasOwnClock,
    comparesClock: platform.isClockWrong !== null,
    hasGauges: platform.registerGauges() !== null,
    hasSharedLink: platform.sharedLink(2) !== null,
    mayFound: await platform.mayFound?.(),
    topology: topology && {
      furtherSlots: topology.furtherSlots(),
      founderSlots: topology.founderSlots(),
      isLeaving: topology.isLeaving(),
      isInherited: topology.isInherited(platform.slot),
      witnessSlots: topology.witnessSlots(),
      nodeName: topology.nodeNameOf(2),
      isOnRemovedNode: topology.isOnRemovedNode(3),
    },
    checksReturn: platform.returnCheck?.isDue(),
  };
}

// The tenant `f` starts at the first position of a ring of three.
it.each([
  ['on Cloudflare', RaftNode, 'f/1', {}, onCloudflare],
  ['under npm start', DevNode, 'f/2', { ...local, QUORATE_DEV_SERVER: 'true' }, onCloudflare],
  ['on a standalone server', RaftNode, 'f/3', server, onServer],
  ['in a cluster', RaftNode, 'f/1@5', node, inCluster],
  ['of the registry', RaftNode, '_system/5', server, { ...onServer, comparesClock: false }],
])('the platform of a member %s', (_, Member, name, variables, expected) =>
  runInDurableObject(env.RAFT_NODE.getByName(name), async (_node, state) => {
    allowSecondInstance(state);
    const member = new Member(state, { RAFT_NODE: env.RAFT_NODE, ...variables });
    // A self-hosted member starts once it has read its note.
    const platform = await vi.waitFor(
      () => (member as unknown as { dispatcher: { platform: Platform } }).dispatcher.platform,
    );
    expect(await servicesOf(platform)).toEqual(expected);
  }),
);

it('an object restarts instead of running a second member of a reloaded class', {
  meta: { uncaught: ['the code has been reloaded'] },
}, async () => {
  const reload = runInDurableObject(env.RAFT_NODE.getByName('reloaded/1'), (_, state) => {
    new (class extends RaftNode {})(state, env);
  });
  await expect(reload).rejects.toThrow('the code has been reloaded');
});
