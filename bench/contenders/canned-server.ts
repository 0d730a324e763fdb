/**
 * The server process of canned.ts. It returns a fixed response to every put and get, without
 * reading the request.
 */
import { createServer, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { encodeResponse, grpcPath } from '../load/grpc-messages.ts';
import { keyOf, type Operation, operations, randomValue } from '../load/workload.ts';

const header = { cluster_id: '1', member_id: '1', revision: '10000', raft_term: '2' };
const kv = { key: keyOf(0), create_revision: '2', mod_revision: '9999', version: '3' };
const responses: Readonly<Record<Operation, Uint8Array>> = {
  put: encodeResponse('put', { header }),
  get: encodeResponse('get', { header, kvs: [{ ...kv, value: randomValue() }], count: '1' }),
};
const responseByPath = new Map<string, Uint8Array>(
  operations.map((operation) => [grpcPath[operation], responses[operation]]),
);

function respond(stream: ServerHttp2Stream, path: string): void {
  const framed = responseByPath.get(path);
  stream.on('error', () => {});
  stream.resume();
  stream.on('end', () => {
    if (framed === undefined) {
      stream.respond({ ':status': 200, 'grpc-status': '12' }, { endStream: true });
      return;
    }
    stream.respond(
      { ':status': 200, 'content-type': 'application/grpc' },
      { waitForTrailers: true },
    );
    stream.on('wantTrailers', () => stream.sendTrailers({ 'grpc-status': '0' }));
    stream.end(framed);
  });
}

const server = createServer();
server.on('stream', (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) =>
  respond(stream, headers[':path'] ?? ''),
);
server.listen(0, '127.0.0.1', () => {
  console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
});
