/** The open loop of `npm run bench`. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it } from 'vitest';
import { measureOpenLoop } from '../../bench/measurements/open-loop.ts';

it('an open loop sends every request that is due, and counts non-200 responses as errors', {
  tags: 'long',
}, async () => {
  let requests = 0;
  const server = createServer((request, response) => {
    requests += 1;
    response.statusCode = request.url === '/v3/kv/put' ? 503 : 200;
    response.end('{}');
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const { port } = server.address() as AddressInfo;
  const contender = { name: 'etcd' as const, url: `http://127.0.0.1:${port}` };
  const workload = { bodies: { put: ['{}'], get: ['{}'] } };
  const lines = await measureOpenLoop({
    contenders: [contender],
    workload,
    perSecond: 100,
    seconds: 1,
    log: () => {},
  });
  server.close();
  expect(requests).toBe(200);
  expect(lines).toMatchObject([
    { op: 'put', errors: 100 },
    { op: 'get', errors: 0 },
  ]);
});
