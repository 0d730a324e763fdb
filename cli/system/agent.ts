/** Creates connections to the service, and detects when a call was never sent. */
import { Socket } from 'node:net';
import { type SecureContext, type SecureContextOptions, TLSSocket } from 'node:tls';
import { Agent, buildConnector, errors } from 'undici';

/**
 * The connection failed, so nothing was sent. Only the stage of the failure proves this, because
 * the error codes are the same when a connection breaks after a write was sent.
 */
export class NotConnected extends Error {
  override readonly name = 'NotConnected';
}

/** The bridge has closed the connections to a target that hangs. */
export class Abandoned extends errors.ClientDestroyedError {}

/** Includes the TLS handshake. */
export const connectTimeoutMs = 5_000;

/**
 * `connectionsMax` limits the connections to one service. Null gives each call its own, for calls
 * that may wait indefinitely. `socketPath` replaces the service's host. `tls` holds the
 * certificates, or is a function that returns the current ones. `admit` may delay or refuse a connection.
 */
export function createAgent(
  connectionsMax: number | null,
  socketPath?: string,
  tls: SecureContextOptions | (() => SecureContext) = {},
  admit?: (open: () => Socket) => Promise<Socket>,
): Agent {
  const pathOption = socketPath === undefined ? {} : { socketPath };
  // With HTTP/2, calls would share a connection, and the service limits how many it can have.
  const common = { timeout: connectTimeoutMs, allowH2: false, ...pathOption };
  // A connector caches TLS sessions, and a resumed session would keep an old certificate in use.
  const open: buildConnector.connector =
    typeof tls === 'function'
      ? (service, callback) =>
          buildConnector({ secureContext: tls(), ...common })(service, callback)
      : buildConnector({ ...tls, ...common });
  const connect: buildConnector.connector = admit
    ? (service, callback) =>
        void admit(() => open(service, callback) as unknown as Socket).catch((error: Error) =>
          callback(error, null),
        )
    : open;
  return new Agent({
    allowH2: false,
    ...(connectionsMax === null ? {} : { connections: connectionsMax }),
    // Undici uses the returned socket to cancel an attempt that is no longer needed.
    connect: (service, callback) =>
      connect(service, (error, socket) => {
        if (error !== null) callback(new NotConnected(error.message, { cause: error }), null);
        else {
          if (connectionsMax === null && socketPath === undefined) resetOnAbort(socket);
          callback(null, socket);
        }
      }),
    // Less than the 15 s after which plain workerd closes an idle connection.
    keepAliveTimeout: 5_000,
    headersTimeout: 0,
    bodyTimeout: 0,
  });
}

/**
 * Over TCP, plain workerd notices that a client is gone only when its connection is reset. After a
 * normal close, a client that waited for a lock keeps its position in the queue for a minute. A
 * Unix socket reports a normal close to its peer, and cannot be reset.
 */
function resetOnAbort(socket: Socket): void {
  // Node cannot reset a TLS socket, and a service with TLS is not plain workerd.
  if (socket instanceof TLSSocket) return;
  const { destroy } = Socket.prototype;
  socket.destroy = (error) => {
    socket.destroy = destroy;
    return error ? socket.resetAndDestroy() : socket.destroy();
  };
}
