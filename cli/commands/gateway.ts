/** Calls etcd's JSON gateway under /v3, for the operations that /v1 does not have. */

import { Calls } from '../../client/transport/calls.ts';
import { etcdErrors } from '../../src/common/protocol/errors.ts';
import { adminTimeoutMs, type Endpoint } from './requests.ts';

/** Leaves the service time to report why it has not finished. */
const replyMarginMs = 1_000;
const codes: Readonly<Record<number, string>> = {
  401: 'unauthenticated',
  403: 'permission-denied',
};

/** Converts the gateway's error to that of /v1, from which the client derives the message and the exit code. */
async function asProblem(response: Response, isWrite: boolean): Promise<Response> {
  if (response.ok) return response;
  const { status } = response;
  const text = await response.text();
  const { code, message } = Object(await new Response(text).json().catch(() => null));
  if (typeof code !== 'number' || typeof message !== 'string') return new Response(text, response);
  const isTemporary = status >= 500;
  const isUnknown = isWrite && isTemporary && !message.startsWith(etcdErrors.Unhealthy.message);
  const problem = {
    code: codes[status] ?? (isTemporary ? 'not-ready' : 'bad-request'),
    detail: message,
    retryable: isTemporary && !isUnknown,
    outcome: isUnknown ? 'unknown' : 'not-applied',
  };
  return Response.json(problem, { status });
}

export async function callGateway<T>(
  { calls: { settings }, timeoutMs = adminTimeoutMs }: Endpoint,
  kind: 'read' | 'write',
  path: string,
  body: object,
): Promise<T> {
  const transport = settings.binding ?? globalThis;
  const binding: typeof settings.binding = {
    fetch: async (...request) =>
      asProblem((await transport.fetch(...request)) as Response, kind === 'write'),
  };
  const seconds = Math.max(1, Math.floor((timeoutMs - replyMarginMs) / 1_000));
  const headers = { 'grpc-timeout': `${seconds}S` };
  const response = await new Calls({ ...settings, binding }).open(
    { method: 'POST', path, kind, headers, body: JSON.stringify(body) },
    AbortSignal.timeout(timeoutMs),
  );
  return (await response.json()) as T;
}
