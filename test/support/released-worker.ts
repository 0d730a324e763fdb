/** The bundled Workers of earlier releases (test/e2e/released), for today's workerd configuration. */
import { readRecording } from '../e2e/released/packed.ts';

/** The only release that may run beside this version. Its Worker, client and CLI are recorded. */
export const lastRelease = '0.13.0';

export const releasedText = (name: string): string => readRecording(name).toString();

/**
 * The Workers of older releases serve only to create stored data. The sockets of 0.1.0 passed its router an
 * absolute URL, and today's do not (src/router/http/target.ts).
 */
export function releasedScript(name = `worker-${lastRelease}.js`): string {
  const script = releasedText(name);
  // Only the files of 0.1.0 have no version in their names.
  if (/-\d+\.\d+\.\d+\./.test(name)) return script;
  const router = [...script.matchAll(/([\w$]+) as default\b/g)].at(-1)?.[1];
  if (router === undefined) throw new Error(`${name} has no default export`);
  return `${script}
    ;((router) => {
      const serve = router.fetch.bind(router);
      router.fetch = (request, ...rest) => {
        const url = new URL(request.url, 'http://' + request.headers.get('host'));
        return serve(new Request(url, request), ...rest);
      };
    })(${router});`;
}
