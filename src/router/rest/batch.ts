/**
 * POST /v1/batch: many small requests in one. As a relay's frame does, each call passes the whole router
 * with the batch's own URL and headers, so it has the rights and the result that it would have alone.
 */
import * as v from 'valibot';
import { configOf } from '../../common/settings/config.ts';
import { RequestTimer } from '../../group/request-timer.ts';
import type { RequestRuntime } from '../env.ts';
import { FramedRequest } from '../http/framed-request.ts';
import { type Call, json } from '../routing/call.ts';
import { Refusal } from '../routing/problems.ts';
import { requestObject } from '../routing/request-object.ts';
import { BatchResults } from './batch-results.ts';

/** On Cloudflare's free plan, a request has 10 ms of CPU time, however many calls it carries. */
const callsMaxOf = ({ env }: Call) => (configOf(env).platform === 'cloudflare' ? 8 : 128);
export const batchBytesMax = 512 * 1024;

/** A call may set only these headers. All others, such as its credentials, are the batch's. */
const ownHeaders = [
  'idempotency-key',
  'if-match',
  'if-none-match',
  'kv-consistency',
  'kv-fence',
  'kv-min-revision',
  'prefer',
  'traceparent',
] as const;

/**
 * The routes whose effect a transaction can have too, so that a gateway which passes `/v1/txn` loses nothing
 * by passing a batch. A key's path has only the characters that a URL keeps as they are, and no dot segment.
 */
const paths = /^\/v1\/(?:txn|(?:kv|increment)(?:\/[\w!$%&'()*+,./:;=@~-]+|(?=\?key64=)))(?:\?|$)/;
const dotSegment = /^[^?]*\/(?:\.|%2e){1,2}(?:[/?]|$)/i;
const query =
  /^[^?]*(?:\?(?:(?:key64|timeout|ttl|lease|prev|revision|consistency|max_staleness|min_revision|via)=[\w%.+~-]*(?:&|$))*)?$/;

const callSchema = requestObject({
  method: v.picklist(['GET', 'PUT', 'POST', 'DELETE']),
  path: v.pipe(
    v.string(),
    v.check(
      (path) => paths.test(path) && query.test(path) && !dotSegment.test(path),
      'must be the path of a get, put, delete or increment of one key, or /v1/txn',
    ),
  ),
  headers: v.optional(
    v.record(
      v.picklist(ownHeaders),
      v.pipe(v.string(), v.regex(/^[ -~]*$/, 'must be printable ASCII')),
    ),
  ),
  body: v.optional(v.string()),
  encoding: v.optional(v.literal('base64')),
});

export const batchBody = v.strictObject({ calls: v.array(callSchema) });

type InnerCall = v.InferOutput<typeof callSchema>;

const encoder = new TextEncoder();

export function serveBatch(
  call: Call,
  { calls }: v.InferOutput<typeof batchBody>,
  { reenter }: RequestRuntime,
): Response | Promise<Response> {
  if (!reenter)
    throw new Refusal('not-found', 'calls inside a Worker need no batch; send them concurrently');
  const callsMax = callsMaxOf(call);
  if (calls.length > callsMax)
    throw new Refusal('txn-too-large', `a batch can have at most ${callsMax} calls`);
  const { request } = call;
  const shared = sharedHeadersOf(request);
  if (calls.length === 0) return json({ calls_max: callsMax });
  const base = request.url.replace(/\/v1\/batch(\?.*)?$/, '');
  if (base === request.url) throw new Refusal('bad-request', 'the path must end in /v1/batch');
  const timer = new RequestTimer({ isShared: true });
  // Every call is checked before the first one starts, so a refused batch has had no effect.
  const requests = calls.map((inner) => {
    if (/\bwait\b/i.test(inner.headers?.prefer ?? ''))
      throw new Refusal('bad-request', 'a call in a batch cannot wait for a change');
    const content = contentOf(inner);
    const headers = { ...shared, ...inner.headers, 'content-length': String(content.length) };
    return new FramedRequest(
      [inner.method, base + inner.path, headers],
      content,
      request.cf,
      timer,
    );
  });
  request.signal?.addEventListener('abort', () => {
    for (const each of requests) each.cancel();
  });
  return new BatchResults(requests.map((each) => reenter(each as never))).response();
}

function sharedHeadersOf({ headers }: Request): Record<string, string> {
  const shared = Object.fromEntries(headers);
  // A gateway may have set the header for every call, and a call must not replace it.
  const set = ownHeaders.find((name) => name !== 'traceparent' && name in shared);
  if (set) throw new Refusal('bad-request', `a batch cannot have the header ${set}`);
  return Object.assign(shared, { accept: 'application/json' });
}

function contentOf({ body = '', encoding }: InnerCall): Uint8Array {
  try {
    return encoding ? Uint8Array.fromBase64(body) : encoder.encode(body);
  } catch {
    throw new Refusal('bad-request', "a call's body is not valid base64");
  }
}
