/**
 * Reports to a TLS client why it is refused. gRPC clients show the status of a call, but most of
 * them hide why a connection ended, and retry until the call's deadline.
 */
import { constants, performServerHandshake, type ServerHttp2Stream } from 'node:http2';
import type { TLSSocket } from 'node:tls';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';

/** The time that the client gets to read the response. */
const lingerMs = 1_000;

/** Inspects only the protocol of the first request. */
export function refuse(socket: TLSSocket, message: string): void {
  if (socket.alpnProtocol !== 'h2') {
    socket.end(forbidden(message));
    socket.resume();
    return;
  }
  const session = performServerHandshake(socket, { settings: { maxConcurrentStreams: 100 } });
  session.on('error', () => socket.destroy());
  session.on('stream', (stream, headers) => {
    stream.on('error', () => {});
    respond(stream, message, headers['content-type']);
    if (session.closed || session.destroyed) return;
    session.goaway(constants.NGHTTP2_INADEQUATE_SECURITY, stream.id, Buffer.from(message));
    session.close();
    setTimeout(() => socket.destroy(), lingerMs).unref();
  });
}

function respond(stream: ServerHttp2Stream, message: string, type = ''): void {
  if (stream.closed || stream.destroyed) return;
  if (!type.startsWith('application/grpc')) {
    stream.respond({ ':status': 403, 'content-type': problemType });
    stream.end(problemOf(message));
    return;
  }
  const status = { 'grpc-status': GrpcCode.PermissionDenied, 'grpc-message': encodeURI(message) };
  stream.respond({ ':status': 200, 'content-type': type, ...status }, { endStream: true });
}

function forbidden(message: string): string {
  const head = `HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Type: ${problemType}\r\n`;
  const body = problemOf(message);
  return `${head}Content-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`;
}

const problemType = 'application/problem+json';

/** Uses the error format of `/v1`, because the client library and the CLI show its `detail`. */
function problemOf(detail: string): string {
  const [title, code] = ['Client certificate required', 'permission-denied'];
  const refusal = { title, status: 403, code, detail, retryable: false, outcome: 'not-applied' };
  return `${JSON.stringify(refusal)}\n`;
}
