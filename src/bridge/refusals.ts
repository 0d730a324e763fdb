/**
 * Tells a client over TLS why it is refused. gRPC's clients show the status of a call, but most of
 * them hide why a connection ended, and retry until the call's deadline.
 */
import { constants, performServerHandshake, type ServerHttp2Stream } from 'node:http2';
import type { TLSSocket } from 'node:tls';
import { GrpcCode } from '../api/errors.ts';

/** Time for the client to read the answer. */
const lingerMs = 1_000;

/** Looks only at the protocol of the first request. */
export function refuse(socket: TLSSocket, words: string): void {
  if (socket.alpnProtocol !== 'h2') {
    socket.end(forbidden(words));
    socket.resume();
    return;
  }
  const session = performServerHandshake(socket, { settings: { maxConcurrentStreams: 100 } });
  session.on('error', () => socket.destroy());
  session.on('stream', (stream, headers) => {
    stream.on('error', () => {});
    answer(stream, words, headers['content-type']);
    if (session.closed || session.destroyed) return;
    session.goaway(constants.NGHTTP2_INADEQUATE_SECURITY, stream.id, Buffer.from(words));
    session.close();
    setTimeout(() => socket.destroy(), lingerMs).unref();
  });
}

function answer(stream: ServerHttp2Stream, words: string, type = ''): void {
  if (stream.closed || stream.destroyed) return;
  if (!type.startsWith('application/grpc')) {
    stream.respond({ ':status': 403, 'content-type': problemType });
    stream.end(problemOf(words));
    return;
  }
  const status = { 'grpc-status': GrpcCode.PermissionDenied, 'grpc-message': encodeURI(words) };
  stream.respond({ ':status': 200, 'content-type': type, ...status }, { endStream: true });
}

function forbidden(words: string): string {
  const head = `HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Type: ${problemType}\r\n`;
  const body = problemOf(words);
  return `${head}Content-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`;
}

const problemType = 'application/problem+json';

/** The form of `/v1`, because the client library and the command line show its `detail`. */
function problemOf(detail: string): string {
  const [title, code] = ['Client certificate required', 'permission-denied'];
  const refusal = { title, status: 403, code, detail, retryable: false, outcome: 'not-applied' };
  return `${JSON.stringify(refusal)}\n`;
}
