/**
 * The service may respond and close its connection while a request's body is still arriving. These
 * keep that response from being lost on either side of a relay (RFC 9112, section 9.6).
 */
import { Socket } from 'node:net';

/** How long a client may keep sending after its last response. */
const lingerMs = 30_000;

/**
 * Ignores failed writes, after which Node would discard what the socket has not read yet. Reading
 * reports the broken connection, after the response.
 */
export class ServiceSocket extends Socket {
  override _write(chunk: unknown, encoding: BufferEncoding, done: () => void): void {
    super._write(chunk, encoding, () => done());
  }

  override _writev(chunks: { chunk: unknown; encoding: BufferEncoding }[], done: () => void): void {
    super._writev?.(chunks, () => done());
  }
}

/**
 * Sends what is queued, and keeps reading until the client closes its side. Closing at once would
 * reset the connection, and many clients read nothing until they have sent their whole request.
 */
export function closeGracefully(client: Socket): void {
  if (client.destroyed) return;
  client.resume().end(() => {
    if (client.destroyed) return;
    const timer = setTimeout(() => client.destroy(), lingerMs).unref();
    client.once('close', () => clearTimeout(timer));
  });
}
