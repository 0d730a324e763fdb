/**
 * Notifies systemd that the service is ready, as a unit with Type=notify expects. This needs a Unix
 * datagram socket, which Node cannot open. By default, systemd accepts the message only from the
 * main process, so a helper program cannot send it.
 */
import { closeSync } from 'node:fs';
import { endianness } from 'node:os';
import { getSystemErrorName } from 'node:util';

const unixFamily = 1;
const datagram = 2;
const ready = Buffer.from('READY=1');

/** `socket` is the value of NOTIFY_SOCKET. Throws an error with advice for the operator. */
export async function notifyReady(socket: string): Promise<void> {
  try {
    const { default: koffi } = await import('koffi');
    const libc = koffi.load(null);
    const open = libc.func('int socket(int, int, int)');
    const send = libc.func(
      'intptr_t sendto(int, const void *, size_t, int, const void *, uint32_t)',
    );
    const descriptor = open(unixFamily, datagram, 0);
    const address = addressOf(socket);
    const sent = send(descriptor, ready, ready.length, 0, address, address.length);
    const fault = koffi.errno();
    closeSync(descriptor);
    if (sent !== ready.length) throw new Error(getSystemErrorName(-fault));
  } catch (error) {
    const { message } = error as Error;
    throw new Error(
      `Cannot notify systemd at ${socket} that the service is ready (${message}); use Type=exec in the unit file`,
    );
  }
}

/** Builds a sockaddr_un. `@` stands for the zero byte at the start of an abstract socket's name. */
function addressOf(socket: string): Buffer {
  const family = Buffer.alloc(2);
  if (endianness() === 'LE') family.writeUInt16LE(unixFamily);
  else family.writeUInt16BE(unixFamily);
  return Buffer.concat([family, Buffer.from(socket.replace(/^@/, '\0'))]);
}
