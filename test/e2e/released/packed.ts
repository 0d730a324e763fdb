/** Reads and writes recordings, by default those in this directory. Names leave out the suffix of the compression. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { brotliCompressSync, brotliDecompressSync, constants, gunzipSync } from 'node:zlib';

/** Recordings before 0.6.0 use gzip. */
export function readRecording(name: string, directory = import.meta.dirname): Buffer {
  const path = join(directory, name);
  return existsSync(`${path}.br`)
    ? brotliDecompressSync(readFileSync(`${path}.br`))
    : gunzipSync(readFileSync(`${path}.gz`));
}

/** The members' files are nearly equal, and only a window of 16 MiB spans several of them. */
export function writeRecording(name: string, text: string, directory = import.meta.dirname): void {
  const params = { [constants.BROTLI_PARAM_LGWIN]: 24, [constants.BROTLI_PARAM_QUALITY]: 9 };
  writeFileSync(join(directory, `${name}.br`), brotliCompressSync(text, { params }));
}
