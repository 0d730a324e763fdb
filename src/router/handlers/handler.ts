import { GrpcCode } from '../../common/protocol/errors.ts';
import { isGuess, isWrongGuess } from '../../control/tenants/guess.ts';
import { countRequest } from '../../group/counters.ts';
import { admit, type RequestContext, type Serve } from '../admission.ts';
import { hasCrossRequestPromises, type RequestRuntime } from '../env.ts';
import { gatewayError } from '../http/errors.ts';
import { preflight } from '../http/headers.ts';
import { combined, keepGoingIn } from '../http/keep-going.ts';
import type { NamedSite } from '../http/path.ts';
import { isTracingEnabled } from '../request-trace.ts';
import { problem } from '../routing/problems.ts';
import { Attempt } from '../successor.ts';
import type { Surface } from '../surfaces.ts';

import { serveTraced } from './tracing.ts';

/** `param` returns a parameter of the route's path. */
export type Handler = (
  incoming: RequestContext,
  param: (name: string) => string | undefined,
) => Response | Promise<Response>;

/** A handler that needs no parameter. */
export type PlainHandler = (incoming: RequestContext) => Response | Promise<Response>;

/** Adds a route for all methods, or for one. */
export type AddRoute = (path: string, handler: Handler, method?: 'POST') => void;

/** Expected outcomes are returned, so only a bug gets here. */
export function internalError(error: unknown, { path }: NamedSite): Response {
  console.error(error);
  return /^\/(v1|admin)\//.test(path)
    ? problem('internal-error', 'an unexpected error occurred; see the service log', {
        outcome: 'unknown',
      })
    : gatewayError(GrpcCode.Internal, 'quorate: internal error');
}

/**
 * Without an ExecutionContext, background work is never canceled and a request cannot be aborted.
 */
export function runtimeOf(incoming: RequestContext): RequestRuntime {
  const { ctx, options, enter } = incoming;
  const keepGoing = keepGoingIn(ctx, incoming);
  let inner: ExecutionContext | undefined;
  return {
    options,
    ctx: ctx as RequestRuntime['ctx'],
    keepGoing,
    keepBatch: hasCrossRequestPromises ? keepGoing : null,
    reenter:
      enter &&
      ((request) => {
        inner ??= ctx && ({ waitUntil: combined(keepGoing) } as ExecutionContext);
        return enter(request, inner);
      }),
    // workerd treats a `retryable` error as a lost connection, and logs any other error.
    abort: (reason) => ctx?.abort?.(Object.assign(new Error(reason), { retryable: true })),
  };
}

/** Wraps a handler that requires no authentication. */
export function unauthenticated(serve: PlainHandler): PlainHandler {
  return async (incoming) => {
    if (incoming.request.method === 'OPTIONS') return preflight();
    const response = await serve(incoming);
    countRequest('open', response.status);
    return response;
  };
}

/**
 * Wraps a handler so that it serves only authorized callers and existing tenants. The caller is
 * checked first.
 */
export function authenticated(surface: Surface, serve: Serve): PlainHandler {
  const send = (
    incoming: RequestContext,
    finish: (response: Response) => Response,
    isFirst: boolean,
  ): Response | Promise<Response> => {
    const { request, env, site } = incoming;
    const attempt = new Attempt(request, site, isFirst);
    const repeat = (copy: Request) => send({ ...incoming, request: copy }, (same) => same, false);
    const serveTenant: Serve = (admitted, tenant) => {
      if (surface.authorizesItself) return serve(admitted, tenant);
      const begin = () => {
        attempt.setTenant(tenant);
        return serve(admitted, tenant);
      };
      if (!(isFirst && isGuess(env, tenant) && attempt.needsRightId())) return begin();
      return isWrongGuess(env, tenant).then((isWrong) => (isWrong ? repeat(request) : begin()));
    };
    const fail = (error: unknown) => internalError(error, site);
    const settle = (response: Response): Response | Promise<Response> => {
      if (attempt.isFinal(response)) return finish(response);
      return attempt
        .retryAtSuccessor(surface, env, response, repeat, incoming.ctx)
        .then(finish, fail);
    };
    try {
      const response = admit(surface, serveTenant, incoming);
      return response instanceof Promise ? response.then(settle, fail) : settle(response);
    } catch (error) {
      return fail(error);
    }
  };
  const handle: PlainHandler = (incoming) => {
    const finish = (response: Response) => {
      countRequest(surface.name, response.status);
      return surface.finish(response, incoming.request, incoming.env);
    };
    return send(incoming, finish, true);
  };
  return (incoming) =>
    isTracingEnabled(incoming.env) ? serveTraced(incoming, handle) : handle(incoming);
}
