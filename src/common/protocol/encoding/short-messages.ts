/**
 * A short message to a member, and its short reply, travel in a header, because reading a body
 * takes another iteration of the event loop.
 *
 * The URL's query shows that the caller accepts a reply in a header.
 */

import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import type { MemberStub } from '../../runtime/stubs.ts';

/** The platform's logs redact headers with "secret" in their name. */
export const messageHeader = 'quorate-secret-message';
/** The length of a large body, so that its receiver can reserve memory before reading it. */
export const sizeHeader = 'quorate-size';
/** With `sizeHeader`: the caller's timeout in milliseconds. The member may wait for memory, or return `noMemory`. */
export const timeoutHeader = 'quorate-timeout';
/** A shorter message has no `sizeHeader`, and never waits for memory. */
export const largeMessageBytes = 16 * 1024;
const noMemoryStatus = 429;
const query = '?short';
/** The platform limits the total size of the headers to about 16 KiB. */
const bytesMax = 2_048;

/** The memory budget had no room for a call or its reply. No command was proposed. */
export class NoMemory extends Error {
  override readonly name = 'NoMemory';
}

/** The member does not serve the path, and has not read the call. */
export class UnknownPath extends Error {}

/** Returns the member's reply. Throws if there is none, with the error of `stub.fetch` if that failed. */
export async function postMessage(
  stub: MemberStub,
  path: string,
  message: Uint8Array,
  headers: Readonly<Record<string, string>> = {},
  signal: AbortSignal | null = null,
  readBody: (response: Response) => Promise<Uint8Array> = bodyOf,
): Promise<Uint8Array> {
  const withBody = () => {
    const size = message.length >= largeMessageBytes && { [sizeHeader]: String(message.length) };
    return { method: 'POST', headers: { ...headers, ...size }, signal, body: message as BodyInit };
  };
  const inHeader = message.length <= bytesMax && { [messageHeader]: base64Encode(message) };
  const init = inHeader && { method: 'POST', headers: Object.assign(inHeader, headers), signal };
  const response = await stub.fetch(path + query, init || withBody());
  if (response.status === 200) return shortMessageIn(response) ?? readBody(response);
  const error = await statusError(response);
  if (response.status === noMemoryStatus && response.headers.has(messageHeader))
    throw new NoMemory('the member has no memory for the request');
  const isUnknownPath = response.status === 404 && response.headers.has(messageHeader);
  throw isUnknownPath ? new UnknownPath(error.message) : error;
}

/** The call has ended with an exception on the member's node, which reports that with status 500. */
export class MemberThrew extends Error {}

/** Also disposes of the body, because an unread response keeps the member's object in memory. */
export async function statusError({ status, headers, body }: Response): Promise<Error> {
  const message = `the member returned status ${status}`;
  // `wrangler dev` responds like this for a Worker that it cannot find, and explains that in the body.
  if (status === 503 && headers.get('content-type') === 'text/plain;charset=UTF-8')
    return new Error(`${message}: ${(await new Response(body).text()).slice(0, 200)}`);
  await body?.cancel();
  return status === 500 ? new MemberThrew(message) : new Error(message);
}

/** Reads the message from a request to a member, or from its response. */
export function messageIn(from: Carrier): Uint8Array | Promise<Uint8Array> {
  return shortMessageIn(from) ?? bodyOf(from);
}

type Carrier = Pick<Request | Response, 'headers' | 'arrayBuffer'>;

/** Returns null if the message is in the body. */
export function shortMessageIn({ headers }: Carrier): Uint8Array | null {
  const short = headers.get(messageHeader);
  return short === null ? null : base64Decode(short);
}

export function bodyOf(from: Carrier): Promise<Uint8Array> {
  return from.arrayBuffer().then((buffer) => new Uint8Array(buffer));
}

/** Returns the URL of a request to a member, as it appears in `memberPaths`. */
export function memberPathOf({ url }: Pick<Request, 'url'>): string {
  return url.endsWith(query) ? url.slice(0, -query.length) : url;
}

export function replyResponse(response: Uint8Array, { url }: Pick<Request, 'url'>): Response {
  return response.length <= bytesMax && url.endsWith(query)
    ? new Response(null, { headers: { [messageHeader]: base64Encode(response) } })
    : new Response(response as Uint8Array<ArrayBuffer>);
}

/** Rejects a call that the member has not read. */
export function noMemory(): Response {
  return new Response(null, { status: noMemoryStatus, headers: { [messageHeader]: '' } });
}

/** The message header distinguishes this from a proxy's 404. */
export function unknownPathResponse(): Response {
  return new Response('no such path\n', { status: 404, headers: { [messageHeader]: '' } });
}
