/**
 * The console, and the API's reference at /docs/: pages that ask the API as any other client does.
 * Everybody may load them, since they hold nothing of this deployment. `CONSOLE` = "off" leaves the
 * console out.
 */
import { type PageFile, pages } from '../api/gen/console.ts';
import type { RouterEnv } from './env.ts';
import { getOnly, pageNotFound } from './etcd/headers.ts';
import { prefers, takesGzip } from './http/accept.ts';
import { packedBytes, unpacked } from './http/packed.ts';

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

const common = {
  // The browser asks each time and is told 304, so page and script always fit together.
  'cache-control': 'no-cache',
  'x-content-type-options': 'nosniff',
  'cross-origin-resource-policy': 'same-origin',
};

export type PageName = keyof typeof pages;

export const hasConsole = (env: RouterEnv): boolean => env.CONSOLE !== 'off';

/** A person has opened the service's address. Programs that take anything are no persons. */
export const isBrowser = (request: Request): boolean =>
  /^(GET|HEAD)$/.test(request.method) && prefers(request, 'text/html', 'application/json');

const firstPart = { console: 'keys/', docs: '' } as const satisfies Record<PageName, string>;

/** `root`: where the service's paths begin. `tenant`: whom the page shows first. */
export function toPage(name: PageName, root: string, tenant: string | undefined | null): Response {
  const location = `${root}/${name}/${tenant ? `#/t/${tenant}/${firstPart[name]}` : ''}`;
  return new Response(null, { status: 302, headers: { location, vary: 'accept' } });
}

/** What a page is told by attributes of its first element. */
interface PageData {
  /** Whose own host this is, if it is one tenant's. */
  readonly tenant?: string | undefined;
  /** The service has the console too. */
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
  const sent = { ...common, etag, vary: 'accept-encoding' };
  if (headers.get('if-none-match')?.includes(etag))
    return new Response(null, { status: 304, headers: sent });
  return serveFile(file, sent, takesGzip(request));
}

function serveHtml(html: string, { tenant, console }: PageData): Response {
  const attributes = [tenant && `data-tenant="${tenant}"`, console && 'data-console'];
  const page = html.replace('<html', ['<html', ...attributes.filter(Boolean)].join(' '));
  return new Response(page, {
    headers: {
      ...common,
      'content-type': 'text/html; charset=utf-8',
      'content-security-policy': policy,
      'cross-origin-opener-policy': 'same-origin',
      'referrer-policy': 'no-referrer',
    },
  });
}

function serveFile(
  { type, gzip }: PageFile,
  sent: Readonly<Record<string, string>>,
  isPacked: boolean,
): Response {
  const headers = { ...sent, 'content-type': type };
  if (isPacked)
    return new Response(packedBytes(gzip), {
      headers: { ...headers, 'content-encoding': 'gzip' },
      encodeBody: 'manual',
    });
  return new Response(unpacked(gzip), { headers });
}
