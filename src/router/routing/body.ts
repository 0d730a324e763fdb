/**
 * Reads a JSON body up to a size limit, and validates it. As on /v3, the Content-Type is ignored,
 * so that `curl -d` works without a header.
 */
import * as v from 'valibot';
import { maxMessageBytes } from '../../common/protocol/limits.ts';
import { decodeText } from '../../common/util/text.ts';
import { type Body, type BodySource, loginBytesMax, readBody } from '../http/body.ts';
import { hasTooManyValues, valuesMax } from '../http/json-text.ts';
import type { Call } from './call.ts';
import { Refusal } from './problems.ts';

/** In base64 the largest message grows by a third. */
const bodyBytesMax = 2 * maxMessageBytes;

/** An empty body is validated as `undefined`. */
export function parseBody<Output>(text: string, schema: v.GenericSchema<unknown, Output>): Output {
  return text.trim() === '' ? validate(undefined, schema) : parseJson(text, schema);
}

export function parseJson<Output>(text: string, schema: v.GenericSchema<unknown, Output>): Output {
  return validate(parse(text), schema);
}

export function validate<Output>(json: unknown, schema: v.GenericSchema<unknown, Output>): Output {
  // valibot would accept an array as an object without fields, which is valid if all fields are
  // optional.
  if (Array.isArray(json))
    throw new Refusal('bad-request', 'the body must be a JSON object, not an array');
  const result = v.safeParse(schema, json, { abortEarly: true });
  if (result.success) return result.output;
  const [issue] = result.issues;
  const at = v.getDotPath(issue);
  throw new Refusal('bad-request', `${at === null ? '' : `${at}: `}${describeIssue(issue)}`);
}

const typeNames: Readonly<Record<string, string>> = {
  string: 'a string',
  number: 'a number',
  boolean: 'true or false',
  Object: 'an object',
  Array: 'an array',
};

/** Rewords valibot's default messages, such as "Invalid type: Expected never". */
function describeIssue({ expected, received, message }: v.BaseIssue<unknown>): string {
  if (expected === 'never') return 'unknown field';
  if (expected?.startsWith('"') && received === 'undefined') return 'is missing';
  if (!expected || !message.startsWith('Invalid type')) return message;
  const choices = expected.replace(/^\((.*)\)$/, '$1').split(' | ');
  return `must be ${choices.map((choice) => typeNames[choice] ?? choice).join(' or ')}, not ${received}`;
}

function parse(text: string): unknown {
  if (hasTooManyValues(text))
    throw new Refusal('txn-too-large', `the body contains more than ${valuesMax} JSON values`);
  try {
    return JSON.parse(text);
  } catch (error) {
    throw new Refusal('bad-request', `the body is not valid JSON: ${(error as Error).message}`);
  }
}

export async function readText(
  call: Call,
  isLogin = false,
  bytesMax = bodyBytesMax,
): Promise<string> {
  if (call.request.headers.get('content-length') === '0') return '';
  const bytes = isLogin
    ? readBytes({ ...call, memory: null }, loginBytesMax)
    : readBytes(call, bytesMax);
  const text = decodeText(await bytes);
  if (text === null)
    throw new Refusal(
      'bad-request',
      'the body is not valid UTF-8, or UTF-16 with a byte order mark',
    );
  return text;
}

export async function readBytes(
  call: BodySource & Pick<Call, 'timer'>,
  bytesMax: number,
): Promise<Uint8Array> {
  const body = await readBody(call, bytesMax, call.timer);
  if (body.kind === 'tooLarge')
    throw new Refusal('txn-too-large', `the body is too large (${body.size} bytes)`);
  return bytesIn(body);
}

/** Throws Refusal if the body could not be read. */
export function bytesIn(body: Exclude<Body, { kind: 'tooLarge' }>): Uint8Array {
  switch (body.kind) {
    case 'noMemory':
      throw new Refusal('overloaded', 'the server has no memory for the request body; retry later');
    case 'late':
      throw new Refusal('request-timeout', 'timed out while reading the request body');
    case 'broken':
      throw new Refusal('bad-request', 'the request body is incomplete');
    case 'bytes':
      return body.bytes;
    default:
      return body satisfies never;
  }
}
