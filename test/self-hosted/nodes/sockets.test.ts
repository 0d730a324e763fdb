// @module-tag nightly
/** The sockets between busy members of real nodes. faults.test.ts and tls.test.ts cover them too. */
import { execFileSync } from 'node:child_process';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { WebSocket } from 'undici';
import { expect, it, vi } from 'vitest';
import { buildWorker } from '../../../scripts/build-worker.ts';
import type { NodeList } from '../../../self-hosted/common/node-list.ts';
import { nodeHeaders } from '../../../self-hosted/common/nodes.ts';
import {
  type Cluster,
  listOf,
  readCluster,
} from '../../../self-hosted/node/serving/cluster-file.ts';
import { socketsMax } from '../../../self-hosted/worker/member/open-sockets.ts';
import {
  BirthAnswerSchema,
  BirthQuestionSchema,
  EnvelopeSchema,
} from '../../../src/common/gen/peer_pb.js';
import { freePort } from '../../support/free-port.ts';
import { Gateway } from '../../support/gateway.ts';
import { withNodes } from '../../support/nodes.ts';
import { NodesLoad, untilFrames } from '../../support/nodes-load.ts';
import { PeerRelay } from '../../support/peer-relay.ts';
import { releasedScript } from '../../support/released-worker.ts';
import type { Server, ServerOptions } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

type Three = [Server, Server, Server];

const withThree = (
  use: (servers: Three) => Promise<void>,
  optionsAt?: Parameters<typeof withNodes>[4],
) => withNodes((servers) => use(servers as Three), undefined, {}, undefined, optionsAt);

const loadOn = (servers: Three) => new NodesLoad(servers.map(({ url }) => url));

it('sockets survive delays, are replaced when half-open, close when idle, and are optional', async () => {
  const relays = [new PeerRelay(), new PeerRelay(), new PeerRelay()];
  const open = () => relays.flatMap(({ sockets }) => [...sockets]);
  const test = async (servers: Three) => {
    const load = loadOn(servers);
    await load.untilFrames();
    for (const relay of relays) relay.delayMs = 40;
    for (let n = 0; n < 5; n += 1) await load.untilWritten();
    await load.untilFrames();
    for (const relay of relays) relay.delayMs = 0;
    await expect.poll(() => open().length).toBeGreaterThan(0);
    const halfOpen = open();
    for (const { frozen } of relays) for (const socket of halfOpen) frozen.add(socket);
    await expect.poll(() => halfOpen.every(({ closed }) => closed)).toBe(true);
    await load.untilFrames();
    await load.finish();
    await expect.poll(() => open().length).toBe(0);

    for (const relay of relays) relay.refusesUpgrades = true;
    const gateway = new Gateway(servers[0].url);
    while (relays.every(({ refusals }) => refusals === 0)) await gateway.put('a', '1');
    await expect.poll(() => gateway.put('a', '2')).toMatchObject({ acknowledged: true });
    gateway.close();
  };
  const stop = () => {
    for (const relay of relays) relay.stop();
  };
  await withThree(
    (servers) => test(servers).finally(stop),
    async (at, node) => {
      const port = await freePort();
      await relays[at]?.listen(node.port, port);
      return { node: { ...node, port } };
    },
  );
});

async function restartBesideRelease(): Promise<void> {
  const script = releasedScript();
  const released: ServerOptions = { worker: async () => ({ ...(await buildWorker()), script }) };
  await withThree(
    async (servers) => {
      const load = loadOn(servers);
      const gateway = new Gateway(servers[0].url);
      await load.untilWritten();
      for (const server of servers) {
        await untilFrames(() => gateway.status());
        await server.kill9();
        await load.untilWritten();
        await server.restart();
      }
      gateway.close();
      await load.finish();
    },
    async (at) => (at === 2 ? released : {}),
  );
}

it('with one node of the last release, sockets are used, and restarts keep the history linearizable', () =>
  restartBesideRelease());

it('sockets return after aborts and SIGTERM, also while a node stays dead', {
  meta: { uncaught: ['aborted by request'] },
}, async () => {
  await withThree(
    async (servers) => {
      const load = loadOn(servers);
      const abort = async ({ url }: Server, slot: number) => {
        await load.untilFrames();
        const response = await fetch(`${url}/chaos/abort?place=${slot}`, { method: 'POST' });
        expect(response.status, await response.text()).toBe(200);
        await load.untilWritten();
      };
      for (const [at, server] of servers.entries()) {
        await abort(server, at + 1);
        await load.untilFrames();
        // The aborted object has left its permits behind.
        await server.restart();
        await load.untilWritten();
      }
      await servers[2].kill9();
      await abort(servers[0], 1);
      await abort(servers[1], 2);
      await load.untilFrames();
      await load.finish();
    },
    async () => ({ chaos: true, watchesDisk: true }),
  );
});

it('a follower acknowledges no frame that it could not save', { tags: 'linux' }, async () => {
  await withThree(async (servers) => {
    const gateway = new Gateway(servers[0].url);
    await expect.poll(() => gateway.put('a', '1')).toMatchObject({ acknowledged: true });
    await servers[2].kill9();
    await untilFrames(async () => {
      for (let n = 0; n < 30; n += 1) await gateway.put('a', '1');
      return gateway.status();
    });
    const [first, second] = servers;
    const isFirstLeader = (await gateway.status()).leader === 1;
    const [leader, follower] = isFirstLeader ? [first, second] : [second, first];
    const atLeader = new Gateway(leader.url);
    // The next write to a file fails.
    execFileSync('prlimit', [`--pid=${follower.pid}`, '--fsize=0', '--core=0']);
    expect(await atLeader.put('a', '2')).toMatchObject({ acknowledged: false });
    atLeader.close();
    gateway.close();
  });
});

/** Calls a tenant's member on the first node, as the node `from` would. */
async function asPeer({ url, dataDir }: Server, tenant: string, from = 2) {
  const put = () => fetch(`${url}/t/${tenant}/v1/kv/a`, { method: 'PUT', body: '1' });
  await expect.poll(async () => (await put()).ok, { timeout: waits.recovery }).toBe(true);
  const cluster = readCluster(dataDir) as Cluster;
  const peerUrl = cluster.nodes[0]?.url;
  const ofNode = {
    [nodeHeaders.cluster]: cluster.id,
    [nodeHeaders.secret]: cluster.secret,
    [nodeHeaders.node]: '1',
    [nodeHeaders.from]: String(from),
  };
  const headers = { ...ofNode, [nodeHeaders.member]: `${tenant}/1` };
  const post = async (path: string, body: Uint8Array<ArrayBuffer> | string) => {
    const response = await fetch(peerUrl + path, { method: 'POST', headers, body });
    expect(response.status).toBe(200);
    return new Uint8Array(await response.arrayBuffer());
  };
  const look = (fields = {}) =>
    post(
      '/birth',
      toBinary(BirthQuestionSchema, create(BirthQuestionSchema, { isLook: true, ...fields })),
    );
  const { state, members } = fromBinary(BirthAnswerSchema, await look());
  const groupId = state.case === 'record' ? state.value.groupId : '';
  const to = members?.voters.find(({ place }) => place === 1);
  const envelope = toBinary(EnvelopeSchema, create(EnvelopeSchema, { groupId, to }));
  return {
    list: listOf(cluster),
    publish: (list: NodeList) =>
      fetch(`${peerUrl}/`, {
        headers: { ...ofNode, [nodeHeaders.nodes]: encodeURIComponent(JSON.stringify(list)) },
      }),
    purge: () => post('/wipe', ''),
    giveUp: () => look({ succession: { groupId: 'successor', members, givenUp: [groupId] } }),
    /** Returns a function that sends a frame, and resolves to `reply` or to the socket's close code. */
    connect(changed = {}) {
      const socket = new WebSocket(`${peerUrl}/peer-socket`, {
        headers: { ...headers, ...changed },
      });
      const opened = new Promise((resolve) => (socket.onopen = resolve));
      const closed = new Promise((resolve) => (socket.onclose = ({ code }) => resolve(code)));
      return (frame: Uint8Array | string = envelope) => {
        void opened.then(() => socket.send(frame));
        return Promise.race([
          closed,
          new Promise((resolve) => (socket.onmessage = () => resolve('reply'))),
        ]);
      };
    },
  };
}

const [closedByNode, neverOpened] = [1000, 1006];

it('whatever refuses a request ends an open socket', async () => {
  await withThree(async ([server]) => {
    // Slot 1 of these tenants is on the first node.
    const purged = await asPeer(server, 'ccc');
    const givenUp = await asPeer(server, 'fff');
    const removed = await asPeer(server, 'default', 3);
    const moved = await asPeer(server, 'default');
    expect(await moved.connect({ [nodeHeaders.secret]: 'outdated' })()).toBe(neverOpened);
    expect(await moved.connect()('text')).toBe(closedByNode);
    const list = { ...moved.list, version: 2, nodes: moved.list.nodes.slice(0, 2) };
    const ring = list.ring.map(() => ({ node: 2, since: 3 }));
    for (const [peer, change] of [
      [purged, purged.purge],
      [givenUp, givenUp.giveUp],
      [removed, () => moved.publish(list)],
      [moved, () => moved.publish({ ...list, version: 3, ring })],
    ] as const) {
      const send = peer.connect();
      expect(await send()).toBe('reply');
      await change();
      expect(await send()).toBe(closedByNode);
    }
  });
});

it('a node limits its sockets, and closes them before SIGTERM', async () => {
  await withThree(
    async ([server]) => {
      const peer = await asPeer(server, 'default');
      const all = Array.from({ length: socketsMax + 5 }, () => peer.connect());
      const outcomes = await Promise.all(all.map((send) => send()));
      const accepted = all.filter((_, at) => outcomes[at] === 'reply');
      expect(accepted).toHaveLength(socketsMax);
      await accepted[0]?.('text');
      await expect.poll(() => peer.connect()()).toBe('reply');
      await server.stop();
      // A process that is killed after its grace period sends no close frames.
      for (const send of accepted) expect(await send()).toBe(closedByNode);
    },
    async () => ({ watchesDisk: true }),
  );
});

it('a node closes its sockets if workerd gets SIGTERM first, as under systemd', {
  retry: 2,
}, async () => {
  await withThree(
    async ([server, other]) => {
      const send = (await asPeer(server, 'default')).connect();
      expect(await send()).toBe('reply');
      // This is retried, because a signal may fall between two of the notice's requests.
      server.terminate();
      await server.stop();
      expect(await send()).toBe(closedByNode);

      // The open request must not keep workerd alive.
      other.terminate();
      await vi.waitFor(() => expect(() => process.kill(other.pid, 0)).toThrow(), waits.prompt);
    },
    async () => ({ watchesDisk: true }),
  );
});
