/** The SHA-256 of a stream, computed by the platform, which is many times faster than JavaScript. */

export interface Checksum {
  update(bytes: Uint8Array): unknown;
  digest(): Uint8Array | Promise<Uint8Array>;
}

/** workerd has the first, and Node the second. */
interface Platform {
  readonly crypto: {
    readonly DigestStream?: new (name: string) => WritableStream & { digest: Promise<ArrayBuffer> };
  };
  readonly process: {
    getBuiltinModule(name: 'node:crypto'): { createHash(name: string): Checksum };
  };
}

export function newChecksum(): Checksum {
  const platform = globalThis as unknown as Platform;
  const { DigestStream } = platform.crypto;
  if (!DigestStream) return platform.process.getBuiltinModule('node:crypto').createHash('sha256');
  const stream = new DigestStream('SHA-256');
  const writer = stream.getWriter();
  return {
    // The stream reads the bytes later. By then, sending them in a response may have detached their buffer.
    update: (bytes) => writer.write(bytes.slice()),
    digest: () => writer.close().then(async () => new Uint8Array(await stream.digest)),
  };
}
