import { tenantPattern } from '../../common/protocol/member.ts';
import { configOf } from '../../common/settings/config.ts';
import { countRequest } from '../../group/counters.ts';
import type { RequestContext } from '../admission.ts';
import { isBrowser, type PageName, redirectToPage, servePage } from '../console.ts';
import { serveChapter, serveDocs, serveIndex } from '../openapi/serve.ts';

import { type AddRoute, type Handler, type PlainHandler, unauthenticated } from './handler.ts';

/** A tenant's own host serves these pages too, and /t/{tenant} redirects to the deployment's. */
export function addPages(route: AddRoute, root: string, notFound: PlainHandler): void {
  const redirectTo =
    (name: PageName) =>
    ({ site }: RequestContext) =>
      redirectToPage(name, root, site.namedBy === 'path' ? site.name : null);
  const serve = (name: PageName) => (incoming: RequestContext, file: string) => {
    const { request, env, site } = incoming;
    if (site.namedBy === 'path') return redirectTo(name)(incoming);
    const tenant = site.namedBy === 'host' ? (site.id ?? site.name) : undefined;
    return servePage(name, request, file, { tenant, console: configOf(env).hasConsole });
  };
  const pageHandler =
    (name: PageName, handler: (incoming: RequestContext, file: string) => Response): Handler =>
    (incoming, param) => {
      const isServed = name === 'docs' || configOf(incoming.env).hasConsole;
      if (!isServed || !(incoming.site.id || tenantPattern.test(incoming.site.name)))
        return notFound(incoming);
      const response = handler(incoming, param('file') ?? '');
      countRequest('open', response.status);
      return response;
    };
  const forBrowsers =
    (name: PageName, otherwise: Handler): Handler =>
    (incoming, param) =>
      (isBrowser(incoming.request) ? pageHandler(name, redirectTo(name)) : otherwise)(
        incoming,
        param,
      );
  route('/', forBrowsers('console', notFound));
  route('/console', pageHandler('console', redirectTo('console')));
  const docs = unauthenticated(({ request }) => serveDocs(request));
  route('/docs', forBrowsers('docs', docs));
  route(
    '/llms.txt',
    unauthenticated(({ request }) => serveIndex(request, root)),
  );
  for (const name of ['console', 'docs'] as const)
    route(`/${name}/`, pageHandler(name, serve(name)));
  route('/console/:file', pageHandler('console', serve('console')));
  // One route serves pages and Markdown files, because Hono is slower for all paths if two routes
  // differ only in a pattern.
  route('/docs/:file{.+}', (incoming, param) => {
    const file = param('file') ?? '';
    if (!file.endsWith('.md')) return pageHandler('docs', serve('docs'))(incoming, param);
    return unauthenticated(({ request }) => serveChapter(request, file))(incoming);
  });
}
