/** Stubs for the members of a self-hosted deployment. An object may be on another node (self-hosted/common/nodes.ts). */

import type { LocationHint } from '../../src/common/placement/location-hints.ts';
import { foundingSlots } from '../../src/common/protocol/limits.ts';
import {
  isDefaultId,
  memberName,
  systemTenant,
  type TenantId,
} from '../../src/common/protocol/member.ts';
import { NoFiles, NotSent } from '../../src/common/protocol/not-sent.ts';
import { dateMs, steadyMs } from '../../src/common/runtime/clock.ts';
import { perIsolate } from '../../src/common/runtime/isolate.ts';
import { type MemberStub, newStub, type StubPool } from '../../src/common/runtime/stubs.ts';
import { configOf } from '../../src/common/settings/config.ts';
import { databaseRoom } from '../common/database-room.ts';
import { isDiskExhausted } from '../common/disk.ts';
import { nodeOf, suffixOf } from '../common/node-list.ts';
import { nodeLoad } from '../common/node-load.ts';
import {
  misdirectedStatus,
  type NodesEnv,
  nodeHeaders,
  otherNode,
  probeNode,
  recordResponse,
} from '../common/nodes.ts';
import { recordSpareFiles } from '../common/spare-files.ts';

/** With `probesFirst`, a call to a node that is down throws NotSent. Raft messages do not need that guarantee. */
export function stubOf(
  env: NodesEnv,
  tenant: TenantId,
  slot: number,
  hint: LocationHint | null,
  probesFirst = false,
  reused?: StubPool,
): MemberStub {
  const node = nodeOf(env, tenant, slot);
  const name = memberName(tenant, slot);
  if (node !== null && node !== configOf(env).node) return remoteStub(env, node, name, probesFirst);
  const object = name + suffixOf(env, tenant, slot);
  const create = () => newStub(env, tenant, object, hint);
  const plain = reused ? reused.stubOf(object, create) : create();
  const stub = isDiskExhausted() ? withFailureBackoff(plain, name) : plain;
  const room = databaseRoom();
  if (!room.isLimited || room.isInMemory(object)) return stub;
  // Health checks need the registry and the default tenant.
  const isNewWork = probesFirst && tenant !== systemTenant && !isDefaultId(tenant);
  // A new group opens all of its founding slots, whatever its size.
  const peers = (node === null ? foundingSlots : []).flatMap((peer) =>
    peer === slot ? [] : memberName(tenant, peer),
  );
  const fetch = async (url: string, init?: RequestInit): Promise<Response> => {
    const response = await room.wake(object, isNewWork ? peers : null, () => stub.fetch(url, init));
    if (response) return response;
    // In a cluster, a member on another node may serve the request.
    throw node === null ? new NoFiles() : new NotSent(new NoFiles().message);
  };
  return { fetch: fetch as MemberStub['fetch'] };
}

const failedForMs = 30_000;
/** When the last call to each object has failed while the disk had no space at all. */
const failedAt = perIsolate(() => new Map<string, number>());

/** Without any space, workerd cannot open a database, and logs a stack trace for each attempt. */
function withFailureBackoff(stub: MemberStub, name: string): MemberStub {
  const fetch = async (url: string, init?: RequestInit): Promise<Response> => {
    if (steadyMs() - (failedAt().get(name) ?? Number.NEGATIVE_INFINITY) < failedForMs)
      throw new NotSent('the disk is full');
    return stub.fetch(url, init).catch((error: unknown) => {
      if (!init?.signal?.aborted) failedAt().set(name, steadyMs());
      throw error;
    });
  };
  return { fetch: fetch as MemberStub['fetch'] };
}

function remoteStub(
  env: NodesEnv,
  number: number,
  member: string,
  probesFirst: boolean,
): MemberStub {
  const fetch = async (url: string, init: RequestInit = {}): Promise<Response> => {
    const node = otherNode(env, number);
    let isFull = false;
    if (probesFirst) await probeNode(node);
    const headers = new Headers(init.headers);
    for (const [name, value] of Object.entries(node.headers)) headers.set(name, value);
    headers.set(nodeHeaders.member, member);
    try {
      const response = await node.service.fetch(url, { ...init, headers });
      recordResponse(number, dateMs());
      nodeLoad().recordReport(number, response.headers.get(nodeHeaders.load));
      recordSpareFiles(number, response.headers.get(nodeHeaders.spareFiles));
      if (response.status !== misdirectedStatus) return response;
      isFull = response.headers.has(nodeHeaders.diskFull);
    } catch (error) {
      recordResponse(number, null);
      throw error;
    }
    if (isFull) throw new NotSent(`the disk of node ${node.name} is full`);
    throw new NotSent(
      `node ${node.name} does not host ${member}, or has too few open files left for it`,
    );
  };
  return { fetch: fetch as MemberStub['fetch'] };
}
