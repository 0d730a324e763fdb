/** The open loop of `npm run bench`. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it } from 'vitest';
import { measureOpenLoop } from '../../bench/measurements/open-loop.ts';

it('an open loop sends every request that is due, to each node in turn, and counts non-200 responses as errors', {
  tags: 'long',
}, async () => {
  const requests = { a: 0, b: 0 };
  const server = createServer((request, response) => {
    requests[request.url?.startsWith('/a/') ? 'a' : 'b'] += 1;
    response.statusCode = request.url?.endsWith('/v3/kv/put') ? 503 : 200;
    response.end('{}');
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const { port } = server.address() as AddressInfo;
  const url = `http://127.0.0.1:${port}`;
  const contender = { name: 'etcd' as const, url, urls: [`${url}/a`, `${url}/b`] };
  const workload = { bodies: { put: ['{}'], get: ['{}'] } };
  const lines = await measureOpenLoop({
    contenders: [contender],
    workload,
    perSecond: 100,
    seconds: 1,
    log: () => {},
  });
  server.close();
  expect(requests).toEqual({ a: 100, b: 100 });
  expect(lines).toMatchObject([
    { op: 'put', errors: 100 },
    { op: 'get', errors: 0 },
  ]);
});
