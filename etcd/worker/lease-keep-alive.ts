/**
 * /v3/lease/keepalive. In gRPC this is a bidirectional stream. Here the body has any number of
 * requests, and each response is sent in its own chunk. The stream ends after the last response,
 * because some clients (Patroni, etcd3gw) read to the end.
 */

import { create, fromBinary } from '@bufbuild/protobuf';
import {
  LeaseKeepAliveRepliesSchema,
  LeaseKeepAliveSchema,
} from '../../src/common/gen/member_pb.js';
import {
  LeaseKeepAliveRequestSchema,
  type LeaseKeepAliveResponse,
  LeaseKeepAliveResponseSchema,
} from '../../src/common/gen/rpc_pb.js';
import { type EtcdErrorName, isEtcdErrorName } from '../../src/common/protocol/errors.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { confirmedError } from '../../src/control/tenants/refusal.ts';
import { isExpired, startDeadline } from '../../src/group/deadline.ts';
import { sendToGroup } from '../../src/group/send.ts';
import { sendPrepared } from '../../src/group/send-prepared.ts';
import { namedError, streamRefusal } from '../../src/router/http/errors.ts';
import { streamResponse } from '../../src/router/http/response-stream.ts';
import { writeParts } from './format.ts';
import type { GatewayCall } from './request.ts';
import { readStream } from './stream-body.ts';

/** The most leases in one request to the leader. */
const idsPerRequest = 256;

export async function keepAlive(call: GatewayCall): Promise<Response> {
  const requests = readStream(LeaseKeepAliveRequestSchema, call.payload);
  if (requests instanceof Response) return requests;
  const { format } = call.payload;
  const ids = requests.map(({ ID }) => ID);
  if (ids.length === 0) return new Response('', { headers: format.headers });
  if (isExpired(call.deadline)) return namedError('DeadlineExceeded');
  const first = await renewLeases(call, ids.slice(0, idsPerRequest));
  if (first.error !== null && first.responses.length === 0) return streamRefusal(first.error);
  const lines = streamResponse(call.request, format.headers, () => {});
  const streamResponses = async () => {
    let result = first;
    for (let at = 0; at < ids.length; at += idsPerRequest) {
      if (at > 0) result = await renewLeases(call, ids.slice(at, at + idsPerRequest));
      const parts = result.responses.map((response) =>
        format.part(LeaseKeepAliveResponseSchema, response),
      );
      if (!(await writeParts(lines, parts))) return;
      if (result.error === null) continue;
      await writeParts(lines, [format.lastPart(await confirmedError(call, result.error))]);
      return;
    }
  };
  void streamResponses()
    .catch(lines.fail)
    .finally(() => lines.close());
  return lines.response;
}

/**
 * If `error` is set, the lease after the last response has failed, and later leases were not
 * renewed.
 */
interface Renewed {
  readonly responses: readonly LeaseKeepAliveResponse[];
  readonly error: EtcdErrorName | null;
}

/**
 * As in etcd, the stream has no time limit unless the client sets a deadline, so each request to
 * the leader gets its own.
 */
async function renewLeases(
  { env, tenant, credentials, deadline: streamDeadline, keepGoing }: GatewayCall,
  ids: bigint[],
): Promise<Renewed> {
  const deadline = streamDeadline.byClient ? streamDeadline : startDeadline(null, steadyMs());
  const value = create(LeaseKeepAliveSchema, { ids });
  const op = { case: 'leaseKeepAlive', value } as const;
  const result = await sendPrepared(
    { env, tenant, credentials, deadline, keepGoing },
    { kind: 'read', op },
    {},
    sendToGroup,
  );
  if (!result.ok) return { responses: [], error: result.error };
  const { responses, error } = fromBinary(LeaseKeepAliveRepliesSchema, result.response);
  return { responses, error: isEtcdErrorName(error) ? error : null };
}
