/**
 * Reads the requests of a stream from one body. As in etcd's gateway, reading stops at the first
 * value that is not a valid request. If that is the first value, the call is rejected.
 *
 * Unlike in etcd, the number of requests is limited. A body of a few megabytes can hold millions of
 * `{}`, which would stall all other clients of the isolate and the member.
 */
import type { DescMessage, MessageShape } from '@bufbuild/protobuf';
import { GrpcCode } from '../../src/common/protocol/errors.ts';
import { maxMessageBytes } from '../../src/common/protocol/limits.ts';
import { BadMessage } from '../../src/router/http/bad-message.ts';
import { badStream, gatewayError, messageTooLarge } from '../../src/router/http/errors.ts';
import type { Payload } from './format.ts';
import { encodedSize } from './json-message.ts';

/** Twice the number of watches that one stream may have. */
export const streamRequestsMax = 20_000;

/** Returns the requests, or an error response. */
export function readStream<D extends DescMessage>(
  desc: D,
  payload: Payload,
): MessageShape<D>[] | Response {
  const requests: MessageShape<D>[] = [];
  for (const part of payload.messages()) {
    if (requests.length === streamRequestsMax)
      return gatewayError(
        GrpcCode.ResourceExhausted,
        `quorate: more than ${streamRequestsMax} requests in one body`,
      );
    const request = read(desc, part);
    if (request instanceof BadMessage) {
      if (requests.length === 0) return badStream(request.message);
      break;
    }
    const size = encodedSize(desc, request, part.length);
    if (size > maxMessageBytes) return messageTooLarge(size, maxMessageBytes);
    requests.push(request);
  }
  return requests;
}

function read<D extends DescMessage>(desc: D, payload: Payload): MessageShape<D> | BadMessage {
  try {
    return payload.message(desc);
  } catch (error) {
    if (error instanceof BadMessage) return error;
    throw error;
  }
}
