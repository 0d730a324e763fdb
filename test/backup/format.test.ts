/** The snapshot file format: valid files round-trip, and everything else is rejected. */
import { createHash } from 'node:crypto';
import { gzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import {
  BadSnapshot,
  encodePart,
  frameBytesMax,
  framesOf,
  SnapshotWriter,
} from '../../src/backup/format.ts';

const encoder = new TextEncoder();
const chunks = ['one', 'another chunk', 'x'.repeat(700)].map((text) => encoder.encode(text));

function written(frames: readonly Uint8Array[]): Buffer {
  const writer = new SnapshotWriter();
  const parts = [writer.begin(), ...frames.map((frame) => writer.frame(frame)), writer.end()];
  return Buffer.concat([...parts, writer.checksum()]);
}

async function* pieces(file: Uint8Array, size: number): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < file.length; at += size) yield file.subarray(at, at + size);
}

async function read(file: Uint8Array, size = file.length): Promise<Uint8Array[]> {
  const frames: Uint8Array[] = [];
  for await (const frame of framesOf(pieces(file, size))) frames.push(frame);
  return frames;
}

/** Returns the message with which the file is rejected. Throws if it is accepted. */
async function rejectionOf(file: Uint8Array, size?: number): Promise<string> {
  const outcome = await read(file, size).catch((error: unknown) => error);
  if (!(outcome instanceof BadSnapshot)) throw new Error(`taken: ${String(outcome)}`);
  return outcome.message;
}

/** Returns a copy with the integer at `at` replaced, and with a matching checksum. */
function withNumber(file: Buffer, at: number, value: number): Buffer {
  const changed = Buffer.from(file);
  changed.writeUInt32BE(value, at);
  const content = changed.subarray(0, -32);
  return Buffer.concat([content, createHash('sha256').update(content).digest()]);
}

describe('a snapshot file', () => {
  it('round-trips when it is read in pieces of any size', async () => {
    const file = written(chunks);
    for (const size of [1, 7, 512, file.length]) expect(await read(file, size)).toEqual(chunks);
    expect(await read(written([]), 5)).toEqual([]);
  });

  it('ends like an etcd snapshot, with padding to 512 bytes and a SHA-256', async () => {
    for (let length = 1; length < 1_100; length += 37) {
      const file = written([new Uint8Array(length)]);
      expect(file.length % 512).toBe(32);
      const sum = createHash('sha256').update(file.subarray(0, -32)).digest();
      expect(file.subarray(-32)).toEqual(sum);
    }
  });

  it('is rejected if it is truncated at any offset', async () => {
    const file = written(chunks);
    for (let length = 0; length < file.length; length += 1)
      expect(await rejectionOf(file.subarray(0, length), 100)).toContain(
        `truncated after byte ${length};`,
      );
  });

  it('is rejected if a bit is flipped at any offset', async () => {
    const file = written(chunks);
    for (let at = 0; at < file.length; at += 1) {
      const changed = Buffer.from(file);
      changed[at] = (changed[at] ?? 0) ^ (1 << (at % 8));
      await rejectionOf(changed);
    }
  });

  it('is rejected if extra data follows it', async () => {
    const file = written(chunks);
    expect(await rejectionOf(Buffer.concat([file, Buffer.from([0])]))).toContain('follows');
    expect(await rejectionOf(Buffer.concat([file, file]), 11)).toContain('follows');
  });

  it('is rejected if it is another kind of file, or has a newer format version', async () => {
    expect(await rejectionOf(Buffer.alloc(4_096))).toBe(
      'the file is not a snapshot of Quorate or of etcd',
    );
    expect(await rejectionOf(encoder.encode('{"code":"no-leader","detail":"..."}'))).toBe(
      'the file is not a snapshot of Quorate or of etcd',
    );
    const etcdFile = Buffer.alloc(4_096);
    etcdFile.writeUInt32LE(0xed0cdaed, 16);
    expect(await rejectionOf(etcdFile)).toContain('restore it with `quorate restore FILE`');
    expect(await rejectionOf(gzipSync(written(chunks), { level: 0 }))).toContain(
      'compressed with gzip',
    );
    expect(await rejectionOf(withNumber(written(chunks), 16, 3))).toContain('format version 3');
  });

  it('is rejected before any allocation if a frame length exceeds the limit', async () => {
    for (const length of [frameBytesMax + 1, 0x7fffffff, 0xffffffff])
      expect(await rejectionOf(withNumber(written(chunks), 20, length))).toContain(
        `${length} bytes`,
      );
  });

  it('with arbitrary bytes fails only with BadSnapshot', async () => {
    const prefix = written([]).subarray(0, 20);
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 2_000 }), fc.integer({ min: 1 }), (tail, size) =>
        rejectionOf(Buffer.concat([prefix, tail]), size).then(() => true),
      ),
    );
  });

  it('yields all frames before it reports a wrong checksum', async () => {
    const file = written(chunks);
    file[file.length - 1] = (file.at(-1) ?? 0) ^ 1;
    const seen: Uint8Array[] = [];
    const reading = (async () => {
      for await (const frame of framesOf(pieces(file, 64))) seen.push(frame);
    })();
    await expect(reading).rejects.toThrow('checksum');
    expect(seen).toEqual(chunks);
  });

  it('is not read ahead of the consumer', async () => {
    const file = written(Array.from({ length: 50 }, () => new Uint8Array(1_000).fill(7)));
    let given = 0;
    async function* counted() {
      for await (const piece of pieces(file, 100)) {
        given += piece.length;
        yield piece;
      }
    }
    let taken = 20;
    for await (const frame of framesOf(counted())) {
      taken += 4 + frame.length;
      expect(given).toBeLessThan(taken + 100);
    }
  });
});

describe('a snapshot in parts', async () => {
  const first = await encodePart(chunks.slice(0, 1), new Uint8Array(), false);
  const second = await encodePart(chunks.slice(1, 2), first.subarray(-32), false);
  const last = await encodePart(chunks.slice(2), second.subarray(-32), true);

  it('equals a regular snapshot file if it has one part', async () => {
    for (const frames of [chunks, []]) {
      const part = await encodePart(frames, new Uint8Array(), true);
      expect(Buffer.from(part)).toEqual(written(frames));
    }
  });

  it('is read as one file', async () => {
    for (const size of [1, 511, 5_000])
      expect(await read(Buffer.concat([first, second, last]), size)).toEqual(chunks);
  });

  it('is rejected if a part is missing or out of order', async () => {
    expect(await rejectionOf(Buffer.concat([first, second]))).toContain('truncated');
    for (const parts of [[first, last], [second, last], [last], [second, first, last]])
      expect(await rejectionOf(Buffer.concat(parts))).toContain('checksum');
  });
});

describe('SnapshotWriter', () => {
  it('refuses a frame that the reader would reject', () => {
    const writer = new SnapshotWriter();
    expect(() => writer.frame(new Uint8Array(frameBytesMax + 1))).toThrow('chunk size');
    expect(() => writer.frame(new Uint8Array())).toThrow('chunk size');
  });
});
