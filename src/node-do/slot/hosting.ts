/**
 * What a member's Durable Object needs from the place where it runs. The entry point chooses Cloudflare's
 * implementation, which is below, or that of a self-hosted node (self-hosted/member/hosting.ts).
 */

import type { LocationHint } from '../../common/placement/location-hints.ts';
import { foundingSlots } from '../../common/protocol/limits.ts';
import { type MemberName, memberName } from '../../common/protocol/member.ts';
import { type MemberStub, newStub, type StubEnv } from '../../common/runtime/stubs.ts';
import { unknownPathResponse } from '../../common/wire/short-messages.ts';
import type { Counters } from '../counters.ts';
import type { Platform, SlotNote } from '../platform.ts';

/** The part of the platform that depends on the hosting. */
export type NodeServices = Pick<Platform, keyof typeof cloudflareServices>;

export interface HostedMember {
  readonly env: StubEnv;
  readonly name: MemberName;
  readonly counters: Counters;
  now(): number;
  /** Asks the control plane to compare this node's clock with the others'. */
  isClockWrong(isRecovered: boolean): Promise<boolean>;
}

export type HostingOf = (member: HostedMember) => Hosting;

export interface Hosting {
  readonly services: NodeServices;
  /** False if calls to the slot reach another node, or another object on this one. */
  readonly isHostedHere: boolean;
  /** Whether the clock stands still until the object waits for I/O (member/timers.ts). */
  readonly clockNeedsIo: boolean;
  nodeName(): string | undefined;
  /** Called when a call to the object begins. */
  noteCall(): void;
  /** Returns a new stub for another slot of the tenant. */
  stub(slot: number, hint: LocationHint | null): MemberStub;
  /** Sends a Raft message over a connection of its own, or else passes a stub to `post`. */
  callPeer(
    slot: number,
    body: Uint8Array,
    timeoutMs: number,
    post: (stub: MemberStub) => Promise<Uint8Array>,
  ): Promise<Uint8Array>;
  /** Accepts such a connection from a peer. */
  acceptPeer(request: Request, serve: (body: Uint8Array) => Uint8Array): Response;
  /** Returns null if the hosting gives no access to the database's file. `describe` returns the slot's note. */
  databaseFile(
    ctx: DurableObjectState,
    describe: () => SlotNote | null | 'unchanged',
  ): { attachTo(platform: Platform): Promise<Platform> } | null;
}

const noLoad = { isBusy: false, hasBacklog: false, async postpone() {}, recordCommit() {} };

export const cloudflareServices = {
  clockSetAt: null,
  hasOwnClock: false,
  isClockWrong: null,
  hasRegions: true,
  sharedLink: () => null,
  registerGauges: () => null,
  load: () => noLoad,
  mayFound: async () => true,
  furtherSlots: () => [],
  founderSlots: () => foundingSlots,
  isLeaving: () => false,
  isInherited: () => false,
  witnessSlots: () => [],
  nodeNameOf: () => undefined,
  isOnRemovedNode: () => false,
  returnCheck: { isDue: () => false, complete() {}, isSilent: () => false, recordQuery() {} },
} satisfies Partial<Platform>;

/** `npm start` uses this too, because it emulates Cloudflare. */
export function cloudflareHosting({ env, name }: HostedMember): Hosting {
  const stub: Hosting['stub'] = (slot, hint) =>
    newStub(env, name.tenant, memberName(name.tenant, slot), hint);
  return {
    services: cloudflareServices,
    isHostedHere: name.suffix === '',
    clockNeedsIo: true,
    nodeName: () => undefined,
    noteCall() {},
    stub,
    callPeer: (slot, _body, _timeoutMs, post) => post(stub(slot, null)),
    acceptPeer: () => unknownPathResponse(),
    databaseFile: () => null,
  };
}
