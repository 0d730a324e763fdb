/** A second client of an in-process service, whose requests a test can drop, delay or repeat. */
import { type Client, type ConnectOptions, connect } from '../../client/index.ts';
import type { TestConnection } from './in-process.ts';

/** `request` is the method and path. */
type Interceptor = (request: string, send: () => Promise<Response>) => Promise<Response>;

export function intercepted(
  service: TestConnection,
  intercept: Interceptor,
  options?: ConnectOptions,
): Client {
  const fetch = (url: string, init: RequestInit = {}) =>
    intercept(`${init.method} ${new URL(url).pathname}`, () => service.fetch(url, init));
  return connect({ fetch }, options);
}

/** Loses the response to the request with this number, counted from 1. */
export function losing(number: number, meanwhile?: () => Promise<unknown>): Interceptor {
  let sent = 0;
  return async (_, send) => {
    const isLost = ++sent === number;
    const response = await send();
    if (!isLost) return response;
    await meanwhile?.();
    throw new Error('Network connection lost.');
  };
}
