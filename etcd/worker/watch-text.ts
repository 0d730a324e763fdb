/** Formats watch responses as JSON. */
import { toJsonString } from '@bufbuild/protobuf';
import { EventSchema } from '../../src/common/gen/mvcc_pb.js';
import { type WatchResponse, WatchResponseSchema } from '../../src/common/gen/rpc_pb.js';
import { formatOncePerEvent } from '../../src/watch/large-events.ts';
import { oncePerResponse } from '../../src/watch/once-per-response.ts';
import { jsonFormat, jsonOptions, type MessageFormat, toBytes } from './format.ts';

/** Encodes one message of the stream. */
export function watchPart(format: MessageFormat, response: WatchResponse): Uint8Array | string {
  return format === jsonFormat ? watchLine(response) : format.part(WatchResponseSchema, response);
}

export const watchText = oncePerResponse(textOf);
const watchLine = oncePerResponse((response) => toBytes(`${textOf(response)}\n`));

function textOf(response: WatchResponse): string {
  const { events } = response;
  const rest = toJsonString(WatchResponseSchema, { ...response, events: [] }, jsonOptions);
  if (events.length === 0) return `{"result":${rest}}`;
  // The events are the last field, and the header always comes before them.
  return `{"result":${rest.slice(0, -1)},"events":[${events.map(eventText).join(',')}]}}`;
}

const eventText = formatOncePerEvent((event) => toJsonString(EventSchema, event, jsonOptions));
