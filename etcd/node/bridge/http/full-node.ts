/** Decides which HTTP requests a node still serves when it is short of open files, and builds the refusal. */

import type { IncomingHttpHeaders } from 'node:http';
import { Readable } from 'node:stream';
import { preferenceIn } from '../../../../src/common/protocol/encoding/prefer.ts';
import { etcdErrors } from '../../../../src/common/protocol/errors.ts';
import { NoFiles } from '../../../../src/common/protocol/not-sent.ts';
import type { FileUse } from '../common/local-server.ts';

/** These check health, or renew or release a lease or a lock. */
const vitalRequests = [
  /^(?:GET|HEAD) \/(?:health|livez|readyz|metrics|version)(?:\/\w+)?$/,
  /^POST \/v1\/(?:leases\/[^/]+\/keepalive|(?:locks|elections)\/.+\/renew)$/,
  /^DELETE \/v1\/(?:leases|locks|elections)\//,
  /^POST \/v3\w*\/(?:lease\/keepalive|(?:kv\/)?lease\/revoke|lock\/unlock|election\/resign)$/,
];

const routeOf = (target: string) => target.replace(/^\/t\/[^/]+|\?.*/g, '');

export const asksToWait = ({ prefer = '' }: IncomingHttpHeaders) =>
  !!preferenceIn(String(prefer), 'wait');

/** `mayWait` is true if a header can make a request for keys last. */
export function fileUseOf(method: string, target: string, mayWait = false): FileUse {
  const line = `${method} ${routeOf(target)}`;
  if (vitalRequests.some((pattern) => pattern.test(line))) return 'vital';
  return !mayWait && /^\w+ \/v\w+\/(?:kv|txn)\b/.test(line) ? 'brief' : 'lasting';
}

interface RequestHead {
  readonly method: string;
  readonly path: string;
  readonly headers: IncomingHttpHeaders;
}

export interface ClassifiedRequest extends RequestHead {
  readonly use: FileUse;
  readonly body: Readable | null;
}

const vitalBody = { bytesMax: 4_096, waitMs: 500 };

/** A request is vital only once its small body has arrived. Otherwise its client could hold a connection of the reserve. */
export function classify(
  head: RequestHead,
  body: Readable | null,
  then: (request: ClassifiedRequest) => void,
): void {
  const use = fileUseOf(head.method, head.path, asksToWait(head.headers));
  if (use !== 'vital' || body === null) then({ ...head, use, body });
  else if (head.headers.expect) then({ ...head, use: 'brief', body });
  else
    readSmall(body, (whole) =>
      then({ ...head, use: whole ? use : 'lasting', body: whole ?? body }),
    );
}

/** Passes on a copy of the body. If the body is late or large, it passes null, and leaves the body unread. */
function readSmall(body: Readable, then: (whole: Readable | null) => void): void {
  let received = Buffer.alloc(0);
  const finish = () => {
    clearTimeout(timer);
    body.off('data', onData).off('end', finish);
    if (body.readableEnded) return then(Readable.from(received));
    body.pause().unshift(received);
    then(null);
  };
  const onData = (data: Buffer) => {
    received = Buffer.concat([received, data]);
    if (received.length > vitalBody.bytesMax) finish();
  };
  const timer = setTimeout(finish, vitalBody.waitMs);
  body.on('data', onData).on('end', finish);
}

/** Has the format of the API that the request is for. */
export function refusalOf(target: string, detail = new NoFiles().message) {
  const response = (status: number, type: string, document: object) => {
    const body = JSON.stringify(document);
    const caching = { 'retry-after': '1', 'cache-control': 'no-store' };
    const headers = { 'content-type': type, 'content-length': body.length, ...caching };
    return { status, headers, body };
  };
  if (routeOf(target).startsWith('/v3')) {
    const { code, message } = etcdErrors.TooManyRequests;
    return response(429, 'application/json', { error: message, code, message });
  }
  return response(503, 'application/problem+json', {
    type: 'https://quorate.dev/errors/overloaded',
    title: 'The service is overloaded',
    status: 503,
    code: 'overloaded',
    detail,
    instance: `urn:uuid:${crypto.randomUUID()}`,
    retryable: true,
    outcome: 'not-applied',
  });
}
