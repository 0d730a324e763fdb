/** Decodes the files that the build embeds in the source as base64-encoded gzip. */
import { base64Decode } from '@bufbuild/protobuf/wire';

export const unpacked = (base64: string): ReadableStream<Uint8Array> =>
  new Blob([base64Decode(base64)]).stream().pipeThrough(new DecompressionStream('gzip'));
