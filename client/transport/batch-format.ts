/** The request and the response of `POST /v1/batch` (docs/reference/rest.md#batches). */
import { turnHintOf } from '../transaction/turn-hint.ts';
import { pageLocation } from './failures.ts';
import type { ApiRequest, Settings } from './request.ts';
import { preferencesOf } from './send.ts';

/** The size of a call's path and body. With JSON's escapes and UTF-8, it stays within the service's limit. */
const callLengthMax = 8_192;
/** A third of the service's limit, because a character takes up to three bytes. */
export const batchLengthMax = 174_000;

const batchablePath = /^\/v1\/(?:txn(?:\?|$)|(?:kv|increment)(?:\/|\?key64=))(?!.*[?&]at=)/;

/** Whether the request is small, does not wait, and uses a route that a batch admits. */
export function isBatchable(request: ApiRequest): boolean {
  const { path, body = '', kind, options } = request;
  if (request.single || request.isFinal || request.binding || request.bytesMax) return false;
  // A gateway may start to refuse batches, and a page could then not tell whether this write was sent.
  if (kind === 'write' && pageLocation()) return false;
  return (
    !(body instanceof ReadableStream) &&
    path.length + body.length <= callLengthMax &&
    batchablePath.test(path) &&
    !turnHintOf(options)?.preferences.length
  );
}

/** `path` is the request's, with its timeout. */
export function encodeCall(settings: Settings, path: string, request: ApiRequest): string {
  const { method, body } = request;
  const prefer = preferencesOf(settings, request).join(', ') || undefined;
  const headers = { ...request.headers, authorization: undefined, prefer };
  return JSON.stringify(
    body instanceof Uint8Array
      ? { method, path, headers, body: body.toBase64(), encoding: 'base64' }
      : { method, path, headers, body },
  );
}

export const batchOf = (
  calls: readonly string[],
  authorization: string | undefined,
): ApiRequest => ({
  method: 'POST',
  path: '/v1/batch',
  kind: 'write',
  headers: authorization ? { authorization } : {},
  body: `{"calls":[${calls.join()}]}`,
});

interface Result {
  readonly index: number;
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

/** Passes on each call's response as it arrives. */
export async function readResults(
  { body }: Response,
  onResult: (index: number, response: Response) => void,
): Promise<void> {
  const reader = (body as ReadableStream<Uint8Array>).getReader();
  const decoder = new TextDecoder();
  let unfinished = '';
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = decoder.decode(chunk.value, { stream: true }).split('\n');
    lines[0] = unfinished + lines[0];
    unfinished = lines.pop() as string;
    for (const line of lines) {
      const result: Result = JSON.parse(line);
      onResult(result.index, responseOf(result));
    }
  }
}

/** Has only the parts of a Response that an attempt uses. A real one would take more CPU time than all the rest. */
function responseOf({ status, headers, body }: Result): Response {
  const get = (name: string) => headers[name] ?? null;
  return { status, ok: status < 300, headers: { get }, text: async () => body } as Response;
}
