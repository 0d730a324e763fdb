/**
 * `/openapi.json`, `/tenants.schema.json`, `/llms.txt`, and `/docs` for programs. They need no token,
 * because they describe this version and reveal nothing about the deployment.
 */

import { adminRoutes } from '../admin/table.ts';
import { getOnly, pageNotFound } from '../http/headers.ts';
import { routes } from '../rest/table.ts';
import { chapterAt, indexOf } from './book.ts';
import { describeRoutes, type OpenApi } from './document.ts';
import { pageOf } from './page.ts';
import { tenantFileSchema } from './tenant-file.ts';

/** Generated on first use. */
let document: OpenApi | null = null;

function openApiDocument(): OpenApi {
  document ??= describeRoutes([...routes, ...adminRoutes]);
  return document;
}

const common = {
  'access-control-allow-origin': '*',
  'cache-control': 'public, max-age=300',
  'x-content-type-options': 'nosniff',
};

export const serveOpenApi = (request: Request): Response => serveJson(request, openApiDocument);
export const serveTenantSchema = (request: Request): Response =>
  serveJson(request, tenantFileSchema);

function serveJson({ method }: Request, content: () => object): Response {
  if (method !== 'GET' && method !== 'HEAD') return getOnly();
  return new Response(JSON.stringify(content()), {
    headers: { ...common, 'content-type': 'application/json' },
  });
}

export function serveDocs({ method }: Request): Response {
  if (method !== 'GET' && method !== 'HEAD') return getOnly();
  const headers = {
    ...common,
    vary: 'accept',
    'content-type': 'text/html; charset=utf-8',
    'content-security-policy':
      "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'",
  };
  return new Response(pageOf(openApiDocument()), { headers });
}

/** `root` is the router's mount path. */
export async function serveIndex({ method }: Request, root: string): Promise<Response> {
  if (method !== 'GET' && method !== 'HEAD') return getOnly();
  return markdown(await indexOf(openApiDocument(), root));
}

/** Serves a page of the documentation, such as `quickstart.md`. */
export async function serveChapter({ method }: Request, file: string): Promise<Response> {
  if (method !== 'GET' && method !== 'HEAD') return getOnly();
  const text = await chapterAt(file);
  return text === null ? pageNotFound() : markdown(text);
}

// Markdown is served as text/plain, because browsers would download text/markdown.
const markdown = (text: string): Response =>
  new Response(text, { headers: { ...common, 'content-type': 'text/plain; charset=utf-8' } });
