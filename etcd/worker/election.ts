/** /v3/election: etcd's Election service. A blocked call waits in the Worker, on a watch. */

import type { KeyValue } from '../../src/common/gen/mvcc_pb.js';
import {
  Election,
  type LeaderKey,
  LeaderRequestSchema,
  LeaderResponseSchema,
} from '../../src/common/gen/v3election_pb.js';
import type { EtcdErrorName } from '../../src/common/protocol/errors.ts';
import { bytesEqual } from '../../src/common/util/bytes.ts';
import { confirmedError } from '../../src/control/tenants/refusal.ts';
import { keepAliveAfterMs, streamResponse } from '../../src/router/http/response-stream.ts';
import {
  type Caller,
  RequestFailed,
  WaitOver,
  withWatchSession,
} from '../../src/router/locks/caller.ts';
import { type Prefix, prefixOf } from '../../src/router/locks/keys.ts';
import { observe as leaderships } from '../../src/router/locks/observe.ts';
import {
  acquire,
  holderOf,
  leave,
  type QueueEntry,
  replaceValue,
} from '../../src/router/locks/queue.ts';
import { withSession } from '../../src/router/locks/session.ts';
import { writeParts } from './format.ts';
import { ServiceError, service, unary } from './lock-service.ts';
import type { GatewayCall } from './request.ts';

const { method } = Election;
const notLeader = 'election: not leader';

export const campaign = unary(
  method.campaign,
  async (caller, { name, lease: clientLease, value }) => {
    const { key, createRevision, lease, entered } = await withSession(
      caller,
      clientLease,
      (sessionLease) =>
        acquire(caller, { prefix: prefixOf(name), lease: sessionLease, value }, (entry, kv) =>
          updateValue(caller, entry, kv, value),
        ),
    );
    const leader = { name, key, rev: createRevision, lease };
    // As in etcd, the header is from the time when the client entered the election, however long it
    // waited.
    return { header: entered, leader };
  },
);

/**
 * Updates the value, because a client that campaigns again with the same lease may send a different
 * one.
 */
async function updateValue(
  caller: Caller,
  entry: QueueEntry,
  kv: KeyValue,
  value: Uint8Array,
): Promise<bigint | null> {
  if (bytesEqual(kv.value, value)) return null;
  const header = await replaceValue(caller, entry, value);
  if (header === null) throw new ServiceError(notLeader);
  return header.revision;
}

export const proclaim = unary(method.proclaim, async (caller, { leader, value }) => {
  const { key, rev, lease: clientLease } = requireLeaderKey(leader);
  const header = await withSession(caller, clientLease, async (lease) => {
    const done = await replaceValue(caller, { key, createRevision: rev, lease }, value);
    if (done === null) throw new ServiceError(notLeader);
    return done;
  });
  return { header };
});

export const resign = unary(method.resign, async (caller, { leader }) => {
  const { key, rev } = requireLeaderKey(leader);
  const { header } = await leave(caller, { key, createRevision: rev });
  return { header };
});

function requireLeaderKey(leader: LeaderKey | undefined): LeaderKey {
  if (leader === undefined) throw new ServiceError('"leader" field must be provided');
  return leader;
}

export const leader = unary(method.leader, async (caller, { name }) => {
  const { kv, header } = await holderOf(caller, prefixOf(name));
  if (kv === null) throw new ServiceError('election: no leader');
  return { header, kv };
});

/**
 * The response starts with the first leader, because a stream of etcd's gateway starts with its
 * first message.
 */
export const observe = service(
  LeaderRequestSchema,
  (caller, { name }, call) =>
    new Promise((begin, reject) => {
      streamLeaders(caller, prefixOf(name), call, begin).catch(reject);
    }),
);

/**
 * The runtime notices a disconnected client only when it writes to it. An idle stream is therefore
 * closed after this time, and the client may call again.
 */
const idleTimeoutMs = 600_000;

function streamLeaders(
  caller: Caller,
  prefix: Prefix,
  { request, payload: { format } }: GatewayCall,
  begin: (response: Response) => void,
): Promise<void> {
  return withWatchSession(caller, async (session, closeReason) => {
    const lines = streamResponse(request, format.headers, () => session.close());
    let hasBegun = false;
    let isIdle = false;
    const startIdleTimer = () =>
      setTimeout(() => {
        isIdle = true;
        session.close();
      }, idleTimeoutMs);
    let idleTimer = startIdleTimer();
    // An idle JSON stream repeats the leader, because clients understand no other message. The
    // bridge keeps its clients' connections alive without messages.
    let last: string | null = null;
    lines.every(keepAliveAfterMs, () => {
      if (last !== null && lines.wasQuiet()) void lines.write(last);
    });
    try {
      for await (const leadership of leaderships(caller, prefix, session)) {
        if (!hasBegun) begin(lines.response);
        hasBegun = true;
        const part = format.part(LeaderResponseSchema, leadership);
        if (!(await writeParts(lines, [part]))) return;
        clearTimeout(idleTimer);
        if (typeof part === 'string') last = part;
        else idleTimer = startIdleTimer();
      }
      throw isIdle ? new RequestFailed('Timeout', false, '') : closeReason();
    } catch (error) {
      if (!hasBegun) throw error;
      await writeParts(lines, [format.lastPart(await confirmedError(caller, nameOf(error)))]);
    } finally {
      clearTimeout(idleTimer);
      lines.close();
    }
  });
}

function nameOf(error: unknown): EtcdErrorName {
  if (error instanceof RequestFailed) return error.error;
  if (error instanceof WaitOver) return 'DeadlineExceeded';
  throw error;
}
