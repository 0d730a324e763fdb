/**
 * Relays HTTP/1.1 under --client-cert-tenant. Every request must carry its connection's certificate, so requests are
 * parsed and sent anew instead of being passed on byte for byte (relay.ts). A node that is short of open files
 * also sends new clients here, because it still serves some of their requests.
 */
import {
  createServer,
  type IncomingMessage,
  request as requestHttp1,
  type ServerResponse,
  STATUS_CODES,
} from 'node:http';
import type { Socket } from 'node:net';
import { type Duplex, pipeline } from 'node:stream';
import {
  certificateHeader,
  certificateHeaderValue,
  hasUnits,
} from '../../../../src/common/auth/client-certificate.ts';
import { NoFiles } from '../../../../src/common/protocol/not-sent.ts';
import { type Connection, describeConnection } from '../common/call-context.ts';
import { closeGracefully } from './early-response.ts';
import { type ClassifiedRequest, classify, refusalOf } from './full-node.ts';
import {
  agentsFor,
  type Certify,
  endToEndHeaders,
  forward,
  probeMs,
  type ServiceAddress,
} from './relay.ts';

/** These limits match workerd's. */
const limits = { maxHeaderSize: 128 * 1024, keepAliveTimeout: 15_000 };

type Client = Connection & { readonly isExcess: boolean; readonly stays: () => void };

export function certifyWith(secret: string): Certify {
  return (headers, { certifiedUser: subject, clientAddress }) => {
    const certificateHeaders = { [certificateHeader]: certificateHeaderValue(subject, secret) };
    if (hasUnits(subject))
      return { ...headers, ...certificateHeaders, 'quorate-client-address': clientAddress };
    // The client may be another bridge, which reports its own client. The router checks that bridge's secret.
    return headers[certificateHeader] ? headers : { ...headers, ...certificateHeaders };
  };
}

/** A client without `keepOpen` gets one response, which is a refusal unless its request is vital. */
export function relayCertified(
  service: ServiceAddress,
  certify: Certify,
): (socket: Socket, keepOpen?: () => void) => void {
  const agents = agentsFor(service);
  const clients = new WeakMap<Duplex, Client>();
  const headersOf = ({ headers, socket }: IncomingMessage) => {
    const client = clients.get(socket) as Client;
    client.stays();
    return certify(headers, client);
  };

  const relay = (from: IncomingMessage, to: ServerResponse) => {
    const { method = '', url: path = '' } = from;
    classify({ method, path, headers: headersOf(from) }, hasBody(from) ? from : null, (request) => {
      if (!to.destroyed) send(from, to, request);
    });
  };

  const send = (from: IncomingMessage, to: ServerResponse, classified: ClassifiedRequest) => {
    const refuse = () => {
      const { status, headers, body } = refusalOf(classified.path);
      to.writeHead(status, { ...headers, connection: 'close' }).end(body);
    };
    if (clients.get(from.socket)?.isExcess) {
      if (classified.use !== 'vital') return refuse();
      to.shouldKeepAlive = false;
    }
    const request = forward(agents, classified, () => to.writeContinue());
    if (request instanceof Error) {
      to.writeHead(400, { connection: 'close' }).end(`${request.message}\n`);
      return;
    }
    const abort = () => request.destroy();
    to.once('close', abort);
    // Without a response the outcome is unknown, as on a connection that breaks.
    request.on('error', (error) =>
      error instanceof NoFiles ? refuse() : to.headersSent || to.destroy(),
    );
    request.on('response', (response) => {
      to.writeHead(response.statusCode ?? 502, endToEndHeaders(response.headers));
      if (response.headers['content-length'] === undefined) to.flushHeaders();
      response.on('error', () => to.destroy());
      response.on('end', () => {
        to.off('close', abort);
        if (request.writableFinished) return;
        // The service responded without reading the whole body.
        from.unpipe(request).resume();
        request.destroy();
      });
      response.pipe(to);
    });
  };

  const upgrade = (from: IncomingMessage, client: Duplex, head: Buffer) => {
    const refuse = () => {
      const { status, headers, body } = refusalOf(from.url ?? '');
      const line = { statusCode: status, statusMessage: STATUS_CODES[status] };
      client
        .resume()
        .end(headOf(line, { ...headers, connection: 'close' }) + body, () => client.destroy());
    };
    if (clients.get(client)?.isExcess) return refuse();
    const agent = agents('lasting');
    const { 'content-length': _, ...others } = endToEndHeaders(headersOf(from));
    const headers = { ...others, connection: 'upgrade', upgrade: from.headers.upgrade };
    if (hasBody(from)) throw new Error('a request with an Upgrade header cannot have a body');
    const request = requestHttp1({ agent, method: from.method, path: from.url, headers }).end();
    client.once('close', () => request.destroy());
    request.on('error', (error) => (error instanceof NoFiles ? refuse() : client.destroy()));
    request.on('upgrade', (response, socket: Socket, first: Buffer) => {
      client.write(headOf(response, response.headers), 'latin1');
      client.write(first);
      socket.write(head);
      pipeline(client, socket, () => {});
      pipeline(socket, client, () => {});
    });
    // The connection is closed, because what the client sends next is no longer parsed.
    request.on('response', (response) => {
      const closing = { ...endToEndHeaders(response.headers), connection: 'close' };
      client.write(headOf(response, closing), 'latin1');
      pipeline(response, client.resume(), () => {});
    });
  };

  const server = createServer({ ...limits, requireHostHeader: false, requestTimeout: 0 }, relay);
  server.on('checkContinue', relay);
  server.on('upgrade', (from, client, head) => {
    try {
      upgrade(from, client, head);
    } catch (error) {
      const { message } = error as Error;
      client.resume().end(`HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n${message}\n`);
    }
  });
  return (socket, keepOpen) => {
    const isExcess = !keepOpen || service.files?.hasOwnRoom() === false;
    clients.set(socket, {
      ...describeConnection(socket),
      isExcess,
      stays: isExcess ? () => {} : keepOpen,
    });
    socket.setKeepAlive(true, probeMs);
    // Node's server calls this after a connection's last response.
    socket.destroySoon = () => closeGracefully(socket);
    server.emit('connection', socket);
    // Without a listener, Node's parser bypasses the stream, and would skip the bytes that were
    // unshifted.
    socket.on('data', () => {});
  };
}

function hasBody({ headers }: IncomingMessage): boolean {
  return 'transfer-encoding' in headers || Number(headers['content-length']) > 0;
}

function headOf(
  { statusCode, statusMessage }: Pick<IncomingMessage, 'statusCode' | 'statusMessage'>,
  headers: object,
): string {
  const lines = Object.entries(headers).flatMap(([name, values]) =>
    [values].flat().map((value) => `${name}: ${value}\r\n`),
  );
  return `HTTP/1.1 ${statusCode} ${statusMessage}\r\n${lines.join('')}\r\n`;
}
