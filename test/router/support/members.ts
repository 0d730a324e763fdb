/**
 * A fake namespace of members, scripted per test: each member is a function from a decoded request
 * to a reply. The fake records every request, so that a test can also assert what was not sent.
 */
import { type AnyEnv, routing } from '../../support/routing.ts';
import '../../support/fixed-length-stream.ts';
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { afterEach, beforeEach, vi } from 'vitest';
import { MemberRepliesSchema, MemberRequestsSchema } from '../../../src/common/gen/batch_pb.js';
import { CommandSchema } from '../../../src/common/gen/command_pb.js';
import {
  type MemberReply,
  MemberReplySchema,
  type MemberRequest,
  MemberRequestSchema,
  type Redirect_Reason,
} from '../../../src/common/gen/member_pb.js';
import {
  DeleteRangeResponseSchema,
  PutResponseSchema,
  RangeResponseSchema,
  type RequestOp,
  type ResponseOp,
  TxnResponseSchema,
} from '../../../src/common/gen/rpc_pb.js';
import { unknownPathResponse } from '../../../src/common/protocol/encoding/short-messages.ts';
import type { EtcdErrorName } from '../../../src/common/protocol/errors.ts';
import { memberPaths, parseMemberName } from '../../../src/common/protocol/member.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import { beginIsolate, cacheLeaderHint } from '../../support/isolate.ts';
import { readMemberMessage } from '../../support/message.ts';

export interface SentRequest {
  readonly tenant: string;
  readonly slot: number;
  readonly request: MemberRequest;
}

/** Gives each test in the file a fresh isolate and fake timers. */
export function useColdIsolate(): void {
  useIsolate(beginIsolate);
}

/**
 * Gives each test in the file fake timers, and an isolate that knows the default tenant's leader.
 */
export function useIsolateWithLeader(slot: number): void {
  useIsolate(() => isolateWithLeader(slot));
}

const dayMs = 24 * 3_600_000;
let days = 0;

/**
 * Each test starts on a later day, because the router's clock stalls if the time goes back
 * slightly.
 */
function useIsolate(isolate: () => void): void {
  beforeEach(() => {
    isolate();
    days += 1;
    vi.useFakeTimers({ now: Date.now() + days * dayMs });
  });
  afterEach(() => {
    vi.useRealTimers();
  });
}

/** Starts a fresh isolate that has cached this slot as the default tenant's leader. */
export function isolateWithLeader(slot: number): void {
  beginIsolate();
  cacheLeaderHint('default', { place: slot });
}

export type Script = (sent: SentRequest) => MemberReply | Promise<MemberReply>;

export interface FakeMembers {
  readonly env: AnyEnv;
  readonly sent: SentRequest[];
  /** The commands that were sent again although a member may have accepted them. */
  readonly resentCommands: SentRequest[];
  /** The size of each batch of requests. */
  readonly batchSizes: number[];
  /** The requests to paths other than the client paths. */
  readonly otherRequests: string[];
  script: Script;
  /** Handles requests to paths other than the client paths. */
  onOtherRequest: (name: string, url: string, body: Uint8Array) => Response | Promise<Response>;
}

/** Creates members that all follow `script`. `vars` are the deployment's variables. */
export function fakeMembers(script: Script, vars: Partial<RouterEnv> = {}): FakeMembers {
  const sent: SentRequest[] = [];
  const again: SentRequest[] = [];
  /** The number of members that may have accepted each command. */
  const acceptCounts = new Map<string, number>();
  const together: number[] = [];
  const others: string[] = [];
  const fake: FakeMembers = {
    sent,
    resentCommands: again,
    batchSizes: together,
    otherRequests: others,
    script,
    onOtherRequest: (name) =>
      name.startsWith('_system/') ? uninitializedStatus(name) : unknownPathResponse(),
    env: { OPEN_DEFAULT: 'true', OPEN_TENANTS: 'true', ...vars, RAFT_NODE: namespace(), routing },
  };
  async function runScript(call: SentRequest): Promise<MemberReply> {
    const { op, mayPropose } = call.request;
    if (op.case !== 'command' || !mayPropose) return fake.script(call);
    const command = op.value.join();
    const before = acceptCounts.get(command) ?? 0;
    if (before > 0) again.push(call);
    acceptCounts.set(command, before + 1);
    const memberReply = await fake.script(call);
    if (wasRefused(memberReply)) acceptCounts.set(command, (acceptCounts.get(command) ?? 1) - 1);
    return memberReply;
  }
  function namespace(): DurableObjectNamespace {
    const stubOf = (name: string) => ({
      fetch: async (url: string, init: RequestInit) => {
        const address = parseMemberName(name);
        if (address === null) throw new Error(`no member is called ${name}`);
        const { path, body } = readMemberMessage(url, init);
        const replyTo = async (encoded: Uint8Array) => {
          const call = {
            tenant: address.tenant,
            slot: address.place,
            request: fromBinary(MemberRequestSchema, encoded),
          };
          sent.push(call);
          return toBinary(MemberReplySchema, await runScript(call));
        };
        if (path === memberPaths.client) return bytes(await replyTo(body));
        if (path === memberPaths.clients) {
          const { requests } = fromBinary(MemberRequestsSchema, body);
          together.push(requests.length);
          const replies = await Promise.all(requests.map(replyTo));
          return bytes(toBinary(MemberRepliesSchema, create(MemberRepliesSchema, { replies })));
        }
        others.push(`${name} ${path}`);
        return fake.onOtherRequest(name, path, body);
      },
    });
    return {
      idFromName: (name: string) => name,
      get: (id: string) => stubOf(id),
    } as unknown as DurableObjectNamespace;
  }
  return fake;
}

/** The member has certainly not proposed the command. */
function wasRefused({ outcome }: MemberReply): boolean {
  if (outcome.case === 'failure') return !outcome.value.outcomeUnknown;
  return outcome.case === 'redirect';
}

/** The status of an uninitialized member, which means that there is no tenant registry. */
const uninitializedStatus = (name: string) =>
  Response.json({ place: parseMemberName(name)?.place, born: false, voters: [], learners: [] });

const bytes = (data: Uint8Array) => new Response(data as Uint8Array<ArrayBuffer>);

export function calledSlots(fake: FakeMembers): number[] {
  return fake.sent.map(({ slot }) => slot);
}

export function reply(init: MessageInitShape<typeof MemberReplySchema>): MemberReply {
  return create(MemberReplySchema, { protocol: 1, ...init });
}

export function redirect(
  reason: Redirect_Reason,
  leaderPlace = 0,
  more: { term?: bigint; confirmed?: boolean; places?: number[] } = {},
): MemberReply {
  return reply({ outcome: { case: 'redirect', value: { reason, leaderPlace, ...more } } });
}

export function failure(error: EtcdErrorName | string, outcomeUnknown = false): MemberReply {
  return reply({ outcome: { case: 'failure', value: { error, outcomeUnknown } } });
}

export function lost(flags: Record<string, boolean> = { retryable: true }): never {
  throw Object.assign(new Error('Network connection lost.'), flags);
}

/** Throws the platform's load-shedding error. */
export function shed(message = 'Durable Object is overloaded. Too many requests queued.'): never {
  throw Object.assign(new Error(message), { overloaded: true });
}

/** Never replies, so the router has to time out. */
export function hang(): Promise<never> {
  return new Promise(() => {});
}

const header = { clusterId: 1n, memberId: 2n, revision: 7n, raftTerm: 3n };

/** Replies as the leader, with an empty successful response at revision 7. */
export function success({ request, slot }: SentRequest): MemberReply {
  const servedBy = { place: slot, role: 'leader', term: 3n };
  return reply({ outcome: { case: 'response', value: emptyResponse(request) }, servedBy });
}

/** The term and the slots that members report in most tests. */
export const members = { term: 3n, places: [1, 2, 3] };

/** Like `success`, but with the given member as the one that served the request. */
export function successFrom(
  slot: number,
  sent: SentRequest,
  role = 'leader',
  term = 3n,
): MemberReply {
  const servedBy = { place: slot, role, term, places: members.places };
  return reply({ outcome: success(sent).outcome, servedBy });
}

/** Returns whether the request only probes for the leader, and may not be proposed. */
export function isProbe({ request: { op, mayPropose } }: SentRequest): boolean {
  return op.case === 'command' && !mayPropose;
}

export function delay(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

export function respondWith(response: Uint8Array, slot = 1): MemberReply {
  const servedBy = { place: slot, role: 'leader', term: 3n };
  return reply({ outcome: { case: 'response', value: response }, servedBy });
}

function emptyResponse({ op }: MemberRequest): Uint8Array {
  switch (op.case) {
    case 'command': {
      const command = fromBinary(CommandSchema, op.value).op;
      switch (command.case) {
        case 'deleteRange':
          return toBinary(
            DeleteRangeResponseSchema,
            create(DeleteRangeResponseSchema, { header, deleted: 1n }),
          );
        case 'txn':
          return toBinary(
            TxnResponseSchema,
            create(TxnResponseSchema, {
              header,
              succeeded: true,
              responses: command.value.success.map(({ request: { case: kind } }) => ({
                response: responseTo(kind),
              })),
            }),
          );
        default:
          return toBinary(PutResponseSchema, create(PutResponseSchema, { header }));
      }
    }
    case 'readTxn':
      return toBinary(TxnResponseSchema, create(TxnResponseSchema, { header, succeeded: true }));
    default:
      return toBinary(RangeResponseSchema, create(RangeResponseSchema, { header }));
  }
}

function responseTo(kind: RequestOp['request']['case']): ResponseOp['response'] {
  switch (kind) {
    case 'requestRange':
      return { case: 'responseRange', value: create(RangeResponseSchema, { header }) };
    case 'requestPut':
      return { case: 'responsePut', value: create(PutResponseSchema, { header }) };
    default:
      return {
        case: 'responseDeleteRange',
        value: create(DeleteRangeResponseSchema, { header, deleted: 1n }),
      };
  }
}
