/**
 * The two forms of messages on /v3: JSON, as in etcd's gateway, or the same messages as protobuf,
 * which only Quorate has (docs/decisions/bridge.md). Errors are JSON in both.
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
import type { EtcdErrorName } from '../../api/errors.ts';
import { errorFlag, frame, frameHeadBytes, protobufType } from '../../api/frames.ts';
import { keepShape } from '../../api/keep-shape.ts';
import { hasTooManyMessages } from '../../api/message-count.ts';
import type { Lines } from '../http/lines.ts';
import { BadMessage, tooManyOps } from './bad-message.ts';
import { encodedToJson } from './encoded-json.ts';
import { streamError } from './errors.ts';
import { corsHeaders, gatewaySuccessHeaders } from './headers.ts';
import { readMessage } from './json-message.ts';
import { values } from './json-text.ts';

/** How a client sends messages and wants to get them. */
export interface Form {
  /** The headers of an answer with status 200. */
  readonly headers: Headers;
  /** An answer with them, to be copied: a new one copies its headers in half the time. */
  readonly success: ResponseInit;
  /** The body of an answer with one message. */
  encode<D extends DescMessage>(desc: D, init: MessageInitShape<D>): BodyInit;
  /** The same for a message that is encoded already. */
  reencode(desc: DescMessage, message: Uint8Array): BodyInit;
  /** One message of a stream. */
  part<D extends DescMessage>(desc: D, init: MessageInitShape<D>): Uint8Array | string;
  /** The same for a message that is encoded already. */
  encodedPart(desc: DescMessage, message: Uint8Array): Uint8Array | string;
  /** The error that ends a stream which has begun. */
  lastPart(error: EtcdErrorName): Uint8Array | string;
}

/** What a client has sent. Reading a malformed message throws BadMessage with etcd's text. */
export interface Sent {
  readonly form: Form;
  /**
   * An upper limit for the encoded size of each message in it, up to maxMessageBytes (see
   * encodedSize).
   */
  readonly length: number;
  message<D extends DescMessage>(desc: D): MessageShape<D>;
  /** The messages of a stream, one after another. */
  messages(): Generator<Sent, void>;
}

export const jsonOptions = { useProtoFieldName: true };

export const jsonForm: Form = {
  headers: gatewaySuccessHeaders,
  success: new Response(null, { headers: gatewaySuccessHeaders }),
  encode: (desc, init) => toJsonString(desc, create(desc, init), jsonOptions),
  reencode: encodedToJson,
  part: (desc, init) => `{"result":${jsonForm.encode(desc, init)}}\n`,
  encodedPart: (desc, message) => `{"result":${encodedToJson(desc, message)}}\n`,
  lastPart: streamError,
};

const protobufHeaders = new Headers({ ...corsHeaders, 'content-type': protobufType });

export const protobufForm: Form = {
  headers: protobufHeaders,
  success: new Response(null, { headers: protobufHeaders }),
  encode: (desc, init) => toBinary(desc, create(desc, init)) as Uint8Array<ArrayBuffer>,
  reencode: (_, message) => message as Uint8Array<ArrayBuffer>,
  part: (desc, init) => frame(0, toBinary(desc, create(desc, init))),
  encodedPart: (_, message) => frame(0, message),
  lastPart: (error) => frame(errorFlag, new TextEncoder().encode(streamError(error).trimEnd())),
};

const encoder = new TextEncoder();

export function bytesOf(part: Uint8Array | string): Uint8Array {
  return typeof part === 'string' ? encoder.encode(part) : part;
}

/**
 * Sends parts of a stream. A client may take each chunk of JSON for a value, so JSON parts are sent
 * one by one. Frames mark their own end and go together (see Lines.join). False: the client is
 * gone.
 */
export async function tellParts(
  lines: Lines,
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

export class SentJson implements Sent {
  readonly form = jsonForm;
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

  *messages(): Generator<Sent, void> {
    for (const value of values(this.text)) yield new SentJson(value);
  }
}

export class SentProtobuf implements Sent {
  readonly form = protobufForm;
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

  *messages(): Generator<Sent, void> {
    const { bytes } = this;
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    for (let at = 0; at < bytes.length; ) {
      const start = at + frameHeadBytes;
      const end = start <= bytes.length ? start + view.getUint32(at + 1) : Number.POSITIVE_INFINITY;
      if (bytes[at] !== 0 || end > bytes.length) {
        yield new SentProtobuf(notAMessage);
        return;
      }
      yield new SentProtobuf(bytes.subarray(start, end));
      at = end;
    }
  }
}

/** The end of a group that never began, which no message can contain. */
const notAMessage = new Uint8Array([0x0c]);

keepShape(new SentJson(''));
keepShape(new SentProtobuf(notAMessage));
