/** The `fetch` handler that the deployed Worker and the packaged one share. */

import { configureClock } from '../api/clock.ts';
import { configOf, ownEnv } from '../api/config.ts';
import { createRouter } from './app.ts';
import { skipBody } from './http/upload.ts';

export function fetchHandlerAt(prefix: string) {
  const router = createRouter(prefix);
  return (request: Request, workerEnv: object, ctx?: object): Response | Promise<Response> => {
    const env = ownEnv(workerEnv);
    configureClock(configOf(env));
    const response = router.fetch(request, env, ctx as ExecutionContext);
    if (!configOf(env).isSelfHosted || request.method === 'GET') return response;
    return Promise.resolve(response).then((ready) => skipBody(request, ready));
  };
}
