/**
 * The two message formats of /v3: JSON, as in etcd's gateway, and protobuf, which only Quorate
 * supports (etcd/node/bridge/README.md). Errors are JSON in both.
 */

import {
  create,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
  toJsonString,
} from '@bufbuild/protobuf';
import {
  errorFlag,
  frame,
  frameHeadBytes,
  protobufType,
} from '../../src/common/protocol/encoding/frames.ts';
import { hasTooManyMessages } from '../../src/common/protocol/encoding/message-count.ts';
import type { EtcdErrorName } from '../../src/common/protocol/errors.ts';
import { keepShape } from '../../src/common/util/keep-shape.ts';
import { BadMessage, tooManyOps } from '../../src/router/http/bad-message.ts';
import { streamError } from '../../src/router/http/errors.ts';
import { etcdHeaders, gatewaySuccessHeaders } from '../../src/router/http/headers.ts';
import { values } from '../../src/router/http/json-text.ts';
import type { ResponseStream } from '../../src/router/http/response-stream.ts';
import { encodedToJson } from './encoded-json.ts';
import { readMessage } from './json-message.ts';

/** The format in which a client sends and receives messages. */
export interface MessageFormat {
  /** The headers of a 200 response. */
  readonly headers: Headers;
  /**
   * A template response with those headers. Copying it takes half as long as building the headers.
   */
  readonly success: Response;
  /** Encodes the body of a response with one message. */
  encode<D extends DescMessage>(desc: D, init: MessageInitShape<D>): BodyInit;
  /** Like the method above, for a message that is already encoded as protobuf. */
  reencode(desc: DescMessage, message: Uint8Array): string | Uint8Array<ArrayBuffer>;
  /** Encodes one message of a stream. */
  part<D extends DescMessage>(desc: D, init: MessageInitShape<D>): Uint8Array | string;
  /** Like the method above, for a message that is already encoded as protobuf. */
  encodedPart(desc: DescMessage, message: Uint8Array): Uint8Array | string;
  /** Encodes the error that ends a stream after it has started. */
  lastPart(error: EtcdErrorName): Uint8Array | string;
}

/**
 * The body that a client has sent. Reading a malformed message throws BadMessage with etcd's error
 * message.
 */
export interface Payload {
  readonly format: MessageFormat;
  /**
   * An upper limit for the encoded size of each message in it, up to maxMessageBytes (see
   * encodedSize).
   */
  readonly length: number;
  message<D extends DescMessage>(desc: D): MessageShape<D>;
  /** The messages of a stream, one after another. */
  messages(): Generator<Payload, void>;
}

export const jsonOptions = { useProtoFieldName: true };

export const jsonFormat: MessageFormat = {
  headers: gatewaySuccessHeaders,
  success: new Response(null, { headers: gatewaySuccessHeaders }),
  encode: (desc, init) => toJsonString(desc, create(desc, init), jsonOptions),
  reencode: encodedToJson,
  part: (desc, init) => `{"result":${jsonFormat.encode(desc, init)}}\n`,
  encodedPart: (desc, message) => `{"result":${encodedToJson(desc, message)}}\n`,
  lastPart: streamError,
};

const protobufHeaders = new Headers({ ...etcdHeaders, 'content-type': protobufType });

export const protobufFormat: MessageFormat = {
  headers: protobufHeaders,
  success: new Response(null, { headers: protobufHeaders }),
  encode: (desc, init) => toBinary(desc, create(desc, init)) as Uint8Array<ArrayBuffer>,
  reencode: (_, message) => message as Uint8Array<ArrayBuffer>,
  part: (desc, init) => frame(0, toBinary(desc, create(desc, init))),
  encodedPart: (_, message) => frame(0, message),
  lastPart: (error) => frame(errorFlag, new TextEncoder().encode(streamError(error).trimEnd())),
};

const encoder = new TextEncoder();

export function toBytes(part: Uint8Array | string): Uint8Array {
  return typeof part === 'string' ? encoder.encode(part) : part;
}

/**
 * Writes parts of a stream. A client may treat each JSON chunk as one value, so JSON parts are
 * written separately. Frames are self-delimiting and are written together (see
 * `ResponseStream.join`). Returns false if the client has disconnected.
 */
export async function writeParts(
  lines: ResponseStream,
  parts: readonly (Uint8Array | string)[],
): Promise<boolean> {
  const frames: Uint8Array[] = [];
  for (const part of parts) {
    if (typeof part !== 'string') frames.push(part);
    else if (!(await lines.write(part))) return false;
  }
  return frames.length === 0 || lines.join(...frames);
}

const protobufContent = new RegExp(`^\\s*${protobufType}\\s*(;|$)`, 'i');

export function isProtobuf({ headers }: Request): boolean {
  return protobufContent.test(headers.get('content-type') ?? '');
}

export class JsonPayload implements Payload {
  readonly format = jsonFormat;
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }

  get length(): number {
    return this.text.length;
  }

  message<D extends DescMessage>(desc: D): MessageShape<D> {
    return readMessage(desc, this.text);
  }

  *messages(): Generator<Payload, void> {
    for (const value of values(this.text)) yield new JsonPayload(value);
  }
}

export class ProtobufPayload implements Payload {
  readonly format = protobufFormat;
  readonly bytes: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }

  get length(): number {
    return this.bytes.length;
  }

  /** Unknown fields are dropped, so the log contains only what was understood. */
  message<D extends DescMessage>(desc: D): MessageShape<D> {
    try {
      if (!hasTooManyMessages(desc, this.bytes))
        return fromBinary(desc, this.bytes, { readUnknownFields: false });
    } catch {
      throw new BadMessage('grpc: error unmarshalling request');
    }
    throw tooManyOps();
  }

  *messages(): Generator<Payload, void> {
    const { bytes } = this;
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    for (let at = 0; at < bytes.length;) {
      const start = at + frameHeadBytes;
      const end = start <= bytes.length ? start + view.getUint32(at + 1) : Number.POSITIVE_INFINITY;
      if (bytes[at] !== 0 || end > bytes.length) {
        yield new ProtobufPayload(notAMessage);
        return;
      }
      yield new ProtobufPayload(bytes.subarray(start, end));
      at = end;
    }
  }
}

/** An end-group tag without a start tag, which no valid message contains. */
const notAMessage = new Uint8Array([0x0c]);

keepShape(new JsonPayload(''));
keepShape(new ProtobufPayload(notAMessage));
