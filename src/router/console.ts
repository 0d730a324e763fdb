/**
 * Serves the console and the API reference at /docs/. Both pages call the API like any other
 * client. They need no authentication, because they contain no data of this deployment. `CONSOLE` =
 * "off" disables the console.
 */

import { base64Decode } from '@bufbuild/protobuf/wire';
import { type PageFile, pages } from '../common/gen/console.ts';
import { acceptsGzip, prefers } from './http/accept.ts';
import { getOnly, pageNotFound } from './http/headers.ts';
import { unpacked } from './http/packed.ts';

const policy = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
].join('; ');

const commonHeaders = {
  // The browser revalidates on every load and usually gets a 304, so the page and its script always
  // match.
  'cache-control': 'no-cache',
  'x-content-type-options': 'nosniff',
  'cross-origin-resource-policy': 'same-origin',
};

export type PageName = keyof typeof pages;

/**
 * Returns true if the client explicitly prefers HTML. A client that accepts any type does not count
 * as a browser.
 */
export const isBrowser = (request: Request): boolean =>
  /^(GET|HEAD)$/.test(request.method) && prefers(request, 'text/html', 'application/json');

const firstPart = { console: 'keys/', docs: '' } as const satisfies Record<PageName, string>;

/**
 * Redirects to a page. `root` is the router's mount path, and `tenant` is the tenant that the page
 * shows first.
 */
export function redirectToPage(
  name: PageName,
  root: string,
  tenant: string | undefined | null,
): Response {
  const location = `${root}/${name}/${tenant ? `#/t/${tenant}/${firstPart[name]}` : ''}`;
  return new Response(null, { status: 302, headers: { location, vary: 'accept' } });
}

/** The values that a page receives as attributes of its `html` element. */
interface PageData {
  /** Set if the page is served on this tenant's own host. */
  readonly tenant?: string | undefined;
  /** True if the console is enabled. */
  readonly console: boolean;
}

export function servePage(
  name: PageName,
  request: Request,
  path: string,
  data: PageData,
): Response {
  const { method, headers } = request;
  if (method !== 'GET' && method !== 'HEAD') return getOnly();
  const { html, files } = pages[name];
  if (path === '') return serveHtml(html, data);
  const file = Object.hasOwn(files, path) ? files[path] : undefined;
  if (file === undefined) return pageNotFound();
  const etag = `W/"${file.etag}"`;
  const responseHeaders = { ...commonHeaders, etag, vary: 'accept-encoding' };
  if (headers.get('if-none-match')?.includes(etag))
    return new Response(null, { status: 304, headers: responseHeaders });
  return serveFile(file, responseHeaders, acceptsGzip(request));
}

function serveHtml(html: string, { tenant, console }: PageData): Response {
  const attributes = [tenant && `data-tenant="${tenant}"`, console && 'data-console'];
  const page = html.replace('<html', ['<html', ...attributes.filter(Boolean)].join(' '));
  return new Response(page, {
    headers: {
      ...commonHeaders,
      'content-type': 'text/html; charset=utf-8',
      'content-security-policy': policy,
      'cross-origin-opener-policy': 'same-origin',
      'referrer-policy': 'no-referrer',
    },
  });
}

function serveFile(
  { type, gzip }: PageFile,
  responseHeaders: Readonly<Record<string, string>>,
  isGzipped: boolean,
): Response {
  const headers = { ...responseHeaders, 'content-type': type };
  if (isGzipped)
    return new Response(base64Decode(gzip), {
      headers: { ...headers, 'content-encoding': 'gzip' },
      encodeBody: 'manual',
    });
  return new Response(unpacked(gzip), { headers });
}
