/**
 * Accepts connections at every address, with or without TLS, and inspects their first bytes. HTTP/2
 * goes to gRPC; anything else is served as HTTP/1.1. A connection is closed, counted and logged if
 * it sends nothing, has a bad certificate or exceeds the limit. Nothing that a refused client sends
 * is read as a call.
 */

import { constants } from 'node:crypto';
import { lookup } from 'node:dns/promises';
import {
  type AddressInfo,
  createServer as createTcpServer,
  type Server,
  type Socket,
} from 'node:net';
import { createServer as createTlsServer, type TLSSocket } from 'node:tls';
import { listenOptions } from '../../../../cli/system/any-address.ts';
import {
  certificateRefusal,
  trustIntermediates,
  withSubject,
} from '../../../../cli/system/client-certificates.ts';
import { renewOnConnection } from '../../../../cli/system/renewal.ts';
import { nodeTlsOptions, type TlsPolicy } from '../../../../cli/system/tls-policy.ts';
import { type CertificateUse, identifyClient } from '../common/client-identity.ts';
import { type FileLimit, unlimitedFiles } from '../common/local-server.ts';
import type { RefusalReason } from '../metrics.ts';
import { CannotListen, splitAddress } from './address.ts';
import { preface } from './authority.ts';
import { Handshakes } from './handshakes.ts';
import { refuse } from './refusals.ts';

export interface TlsFiles {
  readonly cert: Buffer;
  readonly key: Buffer;
  /**
   * The CA that must have signed every client's certificate. Null if clients need no certificate.
   */
  readonly trustedCa: Buffer | null;
}

export interface Tls extends TlsFiles, CertificateUse {
  readonly policy: TlsPolicy;
  /** Returns the files as they are now: the same object, unless they have changed. */
  readonly current?: () => TlsFiles;
}

/** Callbacks for accepted connections, by protocol, and for refused connections. */
export interface Handlers {
  readonly http2: (socket: Socket) => void;
  /**
   * Serves a request. The socket is closed after `firstBytesTimeoutMs` unless `keepOpen` is called.
   */
  readonly http1: (socket: Socket, keepOpen: () => void) => void;
  readonly refused: (reason: RefusalReason, client: string | undefined, why: string) => void;
}

/** The timeout for the TLS handshake, and again for the first bytes and an HTTP/1.1 response. */
const firstBytesTimeoutMs = 10_000;
/** A gRPC client renews its leases on its only connection, so that may use this share of the reserved files. */
const http2ReserveShare = 0.25;

export class Connections {
  private readonly handlers: Handlers;
  private readonly tls: Tls | null;
  private readonly max: number;
  private readonly handshakes: Handshakes;
  private readonly files: FileLimit;
  /** The results of `files.addClient`, by TCP socket. */
  private readonly admissions = new WeakMap<Socket, () => void>();
  private readonly servers: Server[] = [];
  private readonly open = new Set<Socket>();
  /** Open sockets whose protocol is not known yet, or that are being refused. */
  private readonly undecided = new Set<Socket>();

  /**
   * `max` limits the connections per address. A client without a call is probed after `probeMs`.
   */
  constructor(
    handlers: Handlers,
    tls: Tls | null,
    max: number,
    probeMs: number,
    files = unlimitedFiles,
  ) {
    this.files = files;
    this.handlers = handlers;
    this.tls = tls;
    this.max = max;
    this.handshakes = new Handshakes(handlers.http2, probeMs);
  }

  get count(): number {
    return this.open.size;
  }

  /** Listens at every address of the host. Resolves to the port. Throws CannotListen. */
  async listen(address: string): Promise<number> {
    const { host, port: requestedPort } = splitAddress(address);
    let port = requestedPort;
    try {
      for (const { address: ip } of await lookup(host, { all: true }))
        port = await this.listenAt(ip, port);
      return port;
    } catch (error) {
      throw new CannotListen(address, (error as Error).message);
    }
  }

  /** Accepts no more connections, and closes those whose protocol is not known yet. */
  close(): void {
    for (const server of this.servers) server.close();
    for (const socket of this.undecided) socket.destroy();
    this.handshakes.close();
  }

  /** Resolves when all open connections have ended. */
  async ended(): Promise<void> {
    const closed = [...this.open].map(
      (socket) => new Promise<void>((resolve) => socket.once('close', () => resolve())),
    );
    await Promise.all(closed);
  }

  /** Closes all connections, including those with calls in progress. */
  destroy(): void {
    for (const socket of this.open) socket.destroy();
  }

  private listenAt(host: string, port: number): Promise<number> {
    const server = this.tls === null ? this.plainServer() : this.tlsServer(this.tls);
    server.maxConnections = this.max;
    server.prependListener('connection', (socket) => {
      const evict = () => this.closeForFiles(socket);
      this.admissions.set(socket, this.files.addClient(socket, evict));
    });
    server.on('drop', (dropped) =>
      this.handlers.refused(
        'limit',
        dropped?.remoteAddress,
        `the limit of ${this.max} connections is reached (--max-connections)`,
      ),
    );
    return new Promise((resolve, reject) => {
      server.once('error', reject);
      server.listen({ ...listenOptions(host, port), backlog: 1024 }, () => {
        server.off('error', reject);
        // The connection could not be accepted.
        server.on('error', (error) => this.handlers.refused('error', undefined, error.message));
        this.servers.push(server);
        resolve((server.address() as AddressInfo).port);
      });
    });
  }

  private closeForFiles(socket: Socket): void {
    this.handlers.refused(
      'limit',
      socket.remoteAddress,
      'the node is near its limit on open files',
    );
    socket.destroy();
  }

  private plainServer(): Server {
    return createTcpServer({ noDelay: true }, (socket) => this.detectProtocol(socket));
  }

  /** Checks certificates here, because Node closes such a connection without a reason. */
  private tlsServer(tls: Tls): Server {
    const requestCert = tls.trustedCa !== null;
    const contextOf = ({ cert, key, trustedCa }: TlsFiles) => ({
      cert,
      key,
      ...nodeTlsOptions(tls.policy),
      ...(trustedCa === null ? {} : { ca: trustedCa }),
      // A resumed session presents no certificate, but Node treats it as authorized.
      secureOptions: requestCert ? constants.SSL_OP_NO_TICKET : 0,
    });
    const files = tls.current?.() ?? tls;
    const server = createTlsServer({
      ...contextOf(files),
      requestCert,
      rejectUnauthorized: false,
      // The client's order decides. Node's fetch prefers HTTP/1.1, which costs half as much here and replaces a dead connection sooner.
      ALPNCallback: ({ protocols }) =>
        protocols.find((name) => name === 'h2' || name === 'http/1.1'),
      handshakeTimeout: firstBytesTimeoutMs,
      noDelay: true,
    });
    trustIntermediates(server);
    if (tls.current)
      renewOnConnection(files, tls.current, server, (renewed) => {
        server.setSecureContext(contextOf(renewed));
        trustIntermediates(server);
      });
    server.on('tlsClientError', (error, socket) => {
      const { code, reason } = error as NodeJS.ErrnoException & { reason?: string };
      // The client only checked whether the port is open.
      if (code === 'ECONNRESET') return;
      this.handlers.refused('tls', socket.remoteAddress, reason ?? error.message);
    });
    server.on('secureConnection', (socket) => {
      const refusal = requestCert && certificateRefusal(socket);
      if (refusal) {
        this.refuseCertificate(socket, refusal);
        return;
      }
      // Without this, grpc-js does not report that the connection uses TLS.
      socket.authorized = true;
      identifyClient(socket, tls);
      this.detectProtocol(socket);
    });
    return server;
  }

  private refuseCertificate(socket: TLSSocket, why: string): void {
    this.handlers.refused('certificate', socket.remoteAddress, withSubject(socket, why));
    this.track(socket);
    refuse(socket, `quorate bridge: client certificate rejected: ${why}`);
  }

  private track(socket: Socket): NodeJS.Timeout {
    const timer = setTimeout(() => {
      if (!socket.writableEnded)
        this.handlers.refused('silent', socket.remoteAddress, 'the client sent no request in time');
      socket.destroy();
    }, firstBytesTimeoutMs);
    this.open.add(socket);
    this.undecided.add(socket);
    socket.on('error', () => socket.destroy());
    socket.on('close', () => {
      clearTimeout(timer);
      this.undecided.delete(socket);
      this.open.delete(socket);
    });
    return timer;
  }

  /** Reads the first bytes and chooses the protocol. */
  private detectProtocol(socket: Socket): void {
    const timer = this.track(socket);
    const keepOpen = () => {
      clearTimeout(timer);
      this.undecided.delete(socket);
      this.admissions.get((socket as { _parent?: Socket })._parent ?? socket)?.();
    };
    let received: Buffer = Buffer.alloc(0);
    const onData = (data: Buffer) => {
      received = received.length === 0 ? data : Buffer.concat([received, data]);
      const length = Math.min(received.length, preface.length);
      const isPreface = received.compare(preface, 0, length, 0, length) === 0;
      if (isPreface && length < preface.length) return;
      socket.off('data', onData);
      if (!isPreface) {
        socket.pause();
        socket.unshift(received);
        // The bytes flow again in the next tick, unless the handler pauses them.
        this.handlers.http1(socket.resume(), keepOpen);
        return;
      }
      if (!this.files.hasOwnRoom(http2ReserveShare)) return this.closeForFiles(socket);
      keepOpen();
      this.handshakes.take(socket, received);
    };
    socket.on('data', onData);
  }
}
