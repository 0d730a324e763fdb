/** A bridge in front of three real nodes, while the node that it uses is frozen or killed. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { expect, it, vi } from 'vitest';
import { readCluster } from '../../../self-hosted/node/serving/cluster-file.ts';
import {
  MemberListRequestSchema,
  MemberListResponseSchema,
} from '../../../src/common/gen/cluster_pb.js';
import {
  LeaseGrantRequestSchema,
  LeaseGrantResponseSchema,
  LeaseKeepAliveRequestSchema,
  LeaseKeepAliveResponseSchema,
  PutRequestSchema,
  PutResponseSchema,
  WatchRequestSchema,
  WatchResponseSchema,
} from '../../../src/common/gen/rpc_pb.js';
import { cutOffReason } from '../../../src/common/protocol/serving-check.ts';
import { GrpcClient, startBridge } from '../../support/bridge.ts';
import { withNodes } from '../../support/nodes.ts';
import type { Server } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const eventually = <T>(work: () => T) =>
  vi.waitFor(work, { timeout: waits.recovery, interval: 100 });
const key = Buffer.from('k');

/** Watches the key as etcd's clients do: when its stream ends, it resumes at the next revision. */
function follow(client: GrpcClient) {
  const events: { revision: bigint; value: string }[] = [];
  let stop = () => {};
  const open = () => {
    const stream = client.duplex('etcdserverpb.Watch/Watch');
    const value = { key, startRevision: (events.at(-1)?.revision ?? 0n) + 1n };
    const request = create(WatchRequestSchema, { requestUnion: { case: 'createRequest', value } });
    stream.write(toBinary(WatchRequestSchema, request));
    stream.on('data', (data: Uint8Array) => {
      for (const { kv } of fromBinary(WatchResponseSchema, data).events)
        events.push({
          revision: kv?.modRevision ?? 0n,
          value: new TextDecoder().decode(kv?.value),
        });
    });
    let isStopped = false;
    stream.on('error', () => setTimeout(() => isStopped || open(), 50));
    stop = () => {
      isStopped = true;
      stream.cancel();
    };
  };
  open();
  return { events, stop: () => stop() };
}

/** Resolves to the lease's TTL. */
function renew(client: GrpcClient, ID: bigint): Promise<bigint> {
  const stream = client.duplex('etcdserverpb.Lease/LeaseKeepAlive');
  stream.end(toBinary(LeaseKeepAliveRequestSchema, create(LeaseKeepAliveRequestSchema, { ID })));
  return new Promise((resolve, reject) => {
    stream.on('data', (data) => resolve(fromBinary(LeaseKeepAliveResponseSchema, data).TTL));
    stream.on('error', reject);
  });
}

it('writes, watches and leases survive a frozen node and a killed node', {
  tags: 'long',
}, async () => {
  await withNodes(async (servers) => {
    const [a, b, c] = servers as [Server, Server, Server];
    const bridge = await startBridge(servers.map(({ url }) => url).join(), ['--tenant', 'acme']);
    const client = new GrpcClient(bridge.address, { waitForReady: true });
    const acknowledged: string[] = [];
    let attempts = 0;
    const write = () =>
      eventually(async () => {
        const value = String(attempts++);
        const put = [PutRequestSchema, { key, value: Buffer.from(value) }] as const;
        await client.call('etcdserverpb.KV/Put', put, PutResponseSchema);
        acknowledged.push(value);
      });
    const logs = (state: string) =>
      eventually(() => expect(bridge.log()).toContain(`target ${a.url} ${state}`));
    const watch = follow(client);
    try {
      await write();
      // A majority creates the group, but the faults below need all three members.
      await eventually(async () => {
        const response = await fetch(`${a.url}/t/acme/v1/status`);
        expect(await response.json()).toMatchObject({ members: Array(3).fill({ health: 'ok' }) });
      });
      const grant = [LeaseGrantRequestSchema, { TTL: 600n }] as const;
      const lease = await eventually(() =>
        client.call('etcdserverpb.Lease/LeaseGrant', grant, LeaseGrantResponseSchema),
      );
      const serves = async () => {
        const renewed = eventually(() => renew(client, lease.ID));
        await Promise.all([renewed, ...Array.from({ length: 8 }, write)]);
        expect(await renewed).toBe(600n);
        await eventually(() =>
          expect(watch.events.map(({ value }) => value)).toEqual(
            expect.arrayContaining(acknowledged),
          ),
        );
      };
      await serves();

      process.kill(a.pid, 'SIGSTOP');
      const frozen = [serves(), logs('is unavailable: it does not respond')];
      await Promise.all(frozen).finally(() => process.kill(a.pid, 'SIGCONT'));
      await logs('is available again');

      await b.kill9();
      await serves();
      // No event is missing or repeated, and no write was applied twice.
      const { events } = watch;
      expect(events.map(({ revision }) => revision)).toEqual(events.map((_, at) => BigInt(at + 2)));
      expect(new Set(events.map(({ value }) => value)).size).toBe(events.length);

      const list = [MemberListRequestSchema, {}] as const;
      const { members } = await eventually(() =>
        client.call('etcdserverpb.Cluster/MemberList', list, MemberListResponseSchema),
      );
      expect(members.map(({ name, peerURLs }) => `${name}=${peerURLs}`).sort()).toEqual(
        readCluster(a.dataDir)?.nodes.map(({ name, url }) => `${name}=${url}`),
      );

      await c.kill9();
      await logs(`is unavailable: ${cutOffReason}`);
    } finally {
      watch.stop();
      client.close();
      await bridge.stop('SIGKILL');
    }
  });
});
