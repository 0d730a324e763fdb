/**
 * Limits a self-hosted router's connections to other nodes by the spare files at both ends (self-hosted/worker/routing/README.md).
 * The sender has to do this, because the receiver's workerd accepts a connection before any code can refuse it.
 */

import { pingTimeoutMs } from '../../../src/common/protocol/limits.ts';
import type { TenantId } from '../../../src/common/protocol/member.ts';
import { NoFiles, NotSent } from '../../../src/common/protocol/not-sent.ts';
import { jitteredBackoffMs, sleep, steadyMs } from '../../../src/common/runtime/clock.ts';
import { perIsolate } from '../../../src/common/runtime/isolate.ts';
import type { MemberStub } from '../../../src/common/runtime/stubs.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import type { GroupEnv } from '../../../src/group/env.ts';
import { groupOf } from '../../../src/group/group.ts';
import { InFlightCounter } from '../../../src/group/in-flight.ts';
import { joinedNodes, type NodeList, nodeList, nodeOf, slotsHere } from '../../common/node-list.ts';
import { isSilent, otherNode, probeNode } from '../../common/nodes.ts';
import {
  filesPerConnection,
  reportedFilesMax,
  spareFiles,
  spareShare,
} from '../../common/spare-files.ts';

/** The reserve of a full node has room for this many calls to all of its peers, and as many from them. */
const reservedCalls = 16;
/** After this time, a connection is part of both nodes' counts, and a report is outdated. */
const countedAfterMs = 2_000;
const pollFirstMs = 4;
const pollMaxMs = 100;

class NodeConnections {
  private readonly node: number;
  private readonly calls = new InFlightCounter(countedAfterMs);
  private watches = new InFlightCounter(countedAfterMs);
  /** The result of `counts` when the last watch was opened. */
  private countsAtWatch: readonly number[] = [];

  constructor(node: number) {
    this.node = node;
  }

  hasSpare(env: GroupEnv): boolean {
    const counts = this.counts();
    const isNewer = (files: number, at: number) =>
      files > reportedFilesMax || files !== this.countsAtWatch[at];
    if (this.watches.count(steadyMs()) > 0 && counts.every(isNewer))
      this.watches = new InFlightCounter(countedAfterMs);
    // Only a response brings a newer count, so one connection at a time may exceed the share.
    const isAlone = this.calls.count(steadyMs()) === 0 && this.reportAgeMs > pollMaxMs;
    const share = isAlone ? 1 : spareShare / peersIn(env);
    const fits = (connections: number, files: number) =>
      (connections + 1) * filesPerConnection <= files;
    const [own, other] = counts;
    if (!fits(this.uncounted, other * share)) return false;
    if (fits(this.uncounted, own * share)) return true;
    // A burst to one node may use the files that this node keeps for its other peers.
    const all = [...byNode().values()].reduce((sum, { uncounted }) => sum + uncounted, 0);
    return fits(all, own * spareShare);
  }

  private get uncounted(): number {
    return this.calls.count(steadyMs()) + this.watches.count(steadyMs());
  }

  private get reportAgeMs(): number {
    const report = spareFiles().reports.get(this.node);
    return report ? steadyMs() - report.atMs : 0;
  }

  /** The spare files of this node, and of the other one. */
  private counts(): [number, number] {
    const { own, reports } = spareFiles();
    return [own, reports.get(this.node)?.files ?? own];
  }

  /** A call waits for room about as long as it may wait for a ping. A watch gets none of the reserve. */
  async use(env: GroupEnv, isWatch: boolean, call: () => Promise<Response>): Promise<Response> {
    const untilMs = steadyMs() + pingTimeoutMs;
    for (let polls = 0; ; polls += 1) {
      if (isWatch && !this.hasSpare(env)) throw new NoFiles();
      if (this.hasRoom(env)) break;
      if (steadyMs() >= untilMs) {
        this.refuseIfSilent();
        throw new NoFiles();
      }
      await sleep(jitteredBackoffMs(polls, pollFirstMs, pollMaxMs));
    }
    const end = this.calls.begin(steadyMs());
    try {
      const response = await call();
      if (isWatch) {
        this.watches.begin(steadyMs());
        this.countsAtWatch = this.counts();
      }
      return response;
    } finally {
      end();
    }
  }

  /** Like `probeNode`. Without room, the calls in flight show whether the node is reachable. */
  async probe(env: GroupEnv): Promise<void> {
    if (this.hasRoom(env))
      await probeNode(otherNode(env, this.node)).finally(this.calls.begin(steadyMs()));
    else this.refuseIfSilent();
  }

  private refuseIfSilent(): void {
    if (isSilent(this.node)) throw new NotSent(`node ${this.node} is unreachable`);
  }

  private hasRoom(env: GroupEnv): boolean {
    if (this.calls.count(steadyMs()) * peersIn(env) < reservedCalls) return true;
    return this.reportAgeMs < countedAfterMs && this.hasSpare(env);
  }
}

const peersIn = (env: GroupEnv) => Math.max(1, joinedNodes(nodeList(env) as NodeList).length - 1);

const byNode = perIsolate(() => new Map<number, NodeConnections>());

export function connectionsToNode(node: number): NodeConnections {
  return byNode().getOrInsertComputed(node, () => new NodeConnections(node));
}

/** Returns null unless the slot is on another node. */
function connectionsTo(env: GroupEnv, tenant: TenantId, slot: number): NodeConnections | null {
  const node = nodeOf(env, tenant, slot);
  return node === null || node === configOf(env).node ? null : connectionsToNode(node);
}

/** Returns a stub that throws NoFiles instead of opening one connection too many. */
export function limitedStub(
  stub: MemberStub,
  { env, tenant, slot }: { env: GroupEnv; tenant: TenantId; slot: number },
  isWatch: boolean,
): MemberStub {
  const connections = connectionsTo(env, tenant, slot);
  if (connections === null) return stub;
  const fetch = (url: string, init?: RequestInit) =>
    connections.use(env, isWatch, () => stub.fetch(url, init));
  return { fetch: fetch as MemberStub['fetch'] };
}

/** If a watch at the leader would lack files, returns the slot of the member on this node, which needs none. */
export function localWatchSlot(env: GroupEnv, tenant: TenantId): number | null {
  const { hint } = groupOf(tenant);
  if (!hint || !lacksWatchFiles(env, tenant)) return null;
  const [slot = null] = slotsHere(env, tenant, hint.slots);
  return slot && (hint.slots.length === 0 || hint.slots.includes(slot)) ? slot : null;
}

/** Whether a watch at the leader would lack files. */
export function lacksWatchFiles(env: GroupEnv, tenant: TenantId): boolean {
  const { hint } = groupOf(tenant);
  return hint !== null && connectionsTo(env, tenant, hint.slot)?.hasSpare(env) === false;
}

/** Waits as long as a call would. The watch's next search for the leader then brings a new count. */
export async function waitForWatchFiles(env: GroupEnv, tenant: TenantId): Promise<void> {
  const untilMs = steadyMs() + pingTimeoutMs;
  while (lacksWatchFiles(env, tenant) && steadyMs() < untilMs)
    await sleep(jitteredBackoffMs(0, pollMaxMs));
}
