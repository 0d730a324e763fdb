/**
 * The state that survives hibernation: each socket stores its watches, or the fact that there are
 * too many to store.
 */
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import {
  type AttachedWatch,
  AttachedWatchSchema,
  type WatchAttachment,
  WatchAttachmentSchema,
} from '../../common/gen/watch_pb.js';
import type { WatchSocket } from '../platform.ts';
import { areAllStreamsSynced, type Client, type Stream, type Watch } from './watches.ts';

export const attachmentBytesMax = 16_000;
/**
 * More watches would hardly fit into an attachment, so encoding them at each change is not worth
 * it.
 */
const attachedMax = 200;

/** Returns null if nothing was ever attached to the socket. */
export function attachmentOf({ attachment }: WatchSocket): WatchAttachment | null {
  return attachment && fromBinary(WatchAttachmentSchema, attachment);
}

/**
 * `progressRequests` are the streams that wait for a notification that all their watches are up to
 * date.
 */
export function attach(client: Client, progressRequests: ReadonlySet<Stream>): void {
  if (client.allAttached === null && client.watches.size <= attachedMax) {
    const watches = [...client.watches.values()].map(attachedWatch);
    const numbers = [...client.streams.values()]
      .filter((stream) => progressRequests.has(stream))
      .map(numberOf);
    const wantsProgress = numbers.includes(0);
    const askingStreams = numbers.filter((number) => number > 0);
    const data = encodeAttachment({ watches, wantsProgress, askingStreams });
    if (data.length <= attachmentBytesMax) {
      client.socket.attach(data);
      return;
    }
  }
  const allSynchronised = areAllStreamsSynced(client);
  if (client.allAttached === allSynchronised) return;
  client.allAttached = allSynchronised;
  client.socket.attach(encodeAttachment({ tooMany: true, allSynchronised }));
}

function encodeAttachment(value: MessageInitShape<typeof WatchAttachmentSchema>): Uint8Array {
  return toBinary(WatchAttachmentSchema, create(WatchAttachmentSchema, value));
}

const numberOf = ({ number }: Stream) => number;

function attachedWatch({ options, stream, cohort, after, awaitsMore }: Watch): AttachedWatch {
  return create(AttachedWatchSchema, {
    watch: options,
    synchronised: cohort !== null,
    afterRevision: BigInt(after.rev),
    afterSub: BigInt(after.sub),
    awaitsMore,
    stream: stream.number,
  });
}
