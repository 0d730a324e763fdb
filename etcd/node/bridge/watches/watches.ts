/**
 * Serves the Watch RPC. The sessions of all streams run in the bridge, and share sockets to the
 * service.
 *
 * When the service becomes unreachable, a stream ends as it would when an etcd server stops, and
 * etcd's clients resume at the next revision by themselves.
 */
import { toBinary } from '@bufbuild/protobuf';
import { type handleBidiStreamingCall, Metadata, type ServerDuplexStream } from '@grpc/grpc-js';
import { WatchRequestSchema, WatchResponseSchema } from '../../../../src/common/gen/rpc_pb.js';
import {
  fieldBytes,
  tagOf,
  writeFieldHeader,
} from '../../../../src/common/protocol/encoding/encoded-fields.ts';
import { frameHeadBytes, writeFrameHead } from '../../../../src/common/protocol/encoding/frames.ts';
import { eventBytes, writeEvent } from '../../../../src/common/protocol/encoding/records.ts';
import { tryDecode } from '../../../../src/common/protocol/encoding/try-decode.ts';
import { maxMessageBytes, timerMaxMs } from '../../../../src/common/protocol/limits.ts';
import { EtcdWatchStream, notifyEveryMsDefault } from '../../../../src/watch/etcd-stream.ts';
import { oncePerResponse } from '../../../../src/watch/once-per-response.ts';
import { ResumableWatches } from '../../../../src/watch/session.ts';
import { type CallContext, contextOf } from '../common/call-context.ts';
import { failureFrom, guarded } from '../common/faults.ts';
import { deadlineExceeded, noLeader, tooLarge, unmarshalError } from '../common/status.ts';
import { underlyingStream } from '../grpc/frames.ts';
import { releaseMessage } from '../grpc/message-memory.ts';
import { drained, fail } from '../grpc/streaming-calls.ts';
import type { Streams } from '../grpc/streams.ts';
import type { Upstream } from '../upstream/upstream.ts';
import { SharedWatches, type StreamChannel } from './shared-watches.ts';
import { type EndWatch, WatchRequests } from './watch-requests.ts';

type Bytes = Uint8Array;
type Call = ServerDuplexStream<Bytes, Bytes>;

export function watchHandler(
  upstream: Upstream,
  streams: Streams,
): handleBidiStreamingCall<Bytes, Bytes> {
  const shared = new SharedWatches(upstream);
  return (call) => {
    const context = contextOf(call);
    let close = () => {};
    let hasEnded = false;
    const end: EndWatch = (why) => {
      if (hasEnded) return;
      hasEnded = true;
      forget();
      clearTimeout(timer);
      close();
      if (why) fail(call, why);
      else call.end();
    };
    const requests = new WatchRequests(call, end);
    const forget = streams.add(end);
    const timer = Number.isFinite(context.deadline)
      ? setTimeout(
          () => end(deadlineExceeded()),
          Math.min(timerMaxMs, context.deadline - performance.now()),
        )
      : undefined;
    context.signal.addEventListener('abort', () => end(null));
    const start = async () => {
      const channel = shared.join(context, end);
      close = () => channel.close();
      await channel.opened;
      if (hasEnded) return;
      close = serve(call, requests, context, channel, upstream.progressNotifyMs, end);
      // The first request may have ended it.
      if (hasEnded) close();
    };
    start().catch((error: unknown) => end(failureFrom(error)));
  };
}

/** Serves a stream on a shared socket, and returns its cleanup function. */
function serve(
  call: Call,
  requests: WatchRequests,
  context: CallContext,
  channel: StreamChannel,
  notifyMs = notifyEveryMsDefault,
  end: EndWatch,
): () => void {
  const { requiresLeader: requireLeader, signal } = context;
  const session = new ResumableWatches((user) => channel.connect(user), { requireLeader });
  const stream = new EtcdWatchStream(session);
  const ticker = setInterval(
    guarded(end, () => stream.tick()),
    notifyMs,
  ).unref();
  requests.consume((request) => {
    releaseMessage(request);
    const parsed =
      request.length > maxMessageBytes
        ? null
        : tryDecode(WatchRequestSchema, request, { readUnknownFields: false });
    if (parsed) stream.handleRequest(parsed);
    else end(request.length > maxMessageBytes ? tooLarge(request.length) : unmarshalError());
  });
  // Messages bypass grpc-js, which would cost as much as the session itself.
  const client = underlyingStream(call);
  const scheduleFlush = () => queueMicrotask(flush);
  const flush: () => void = guarded(end, () => {
    for (
      let message = session.take(scheduleFlush);
      message;
      message = session.take(scheduleFlush)
    ) {
      if (message.type === 'noLeader') end(noLeader());
      // grpc-js ends a call by itself at its deadline, or when the client sends an invalid frame.
      if (signal.aborted || client.writableEnded) return;
      if (!client.headersSent) call.sendMetadata(new Metadata());
      for (const response of stream.responses(message)) client.write(frameOf(response));
      if (!client.writableNeedDrain) continue;
      void drained(client, signal).then(flush);
      return;
    }
  });
  flush();
  return () => {
    clearInterval(ticker);
    session.close();
  };
}

const eventsTag = tagOf(WatchResponseSchema.field.events);

/** The events are the last field, and are written straight into the frame. */
const frameOf = oncePerResponse((response) => {
  const { events } = response;
  const rest = toBinary(WatchResponseSchema, { ...response, events: [] });
  const length = events.reduce((sum, event) => sum + fieldBytes(eventBytes(event)), rest.length);
  const frame = writeFrameHead(Buffer.alloc(frameHeadBytes + length), 0, length);
  frame.set(rest, frameHeadBytes);
  let at = frameHeadBytes + rest.length;
  for (const event of events)
    at = writeEvent(frame, writeFieldHeader(frame, at, eventsTag, eventBytes(event)), event);
  return frame;
});
