import { expect, it } from 'vitest';
import { streamsPerSocket, unsharedMax } from '../../../src/group/watch/shared-connection.ts';
import { type Deployment, deploy } from './deployment.ts';

async function watch(deployment: Deployment) {
  const response = await deployment.fetch('GET', '/v1/watch?key=k&from=3');
  expect(response.status).toBe(200);
  const client = new AbortController();
  let text = '';
  const write = (chunk: Uint8Array) => {
    text += new TextDecoder().decode(chunk);
  };
  response.body?.pipeTo(new WritableStream({ write }), { signal: client.signal }).catch(() => {});
  return {
    revisions: () => [...text.matchAll(/"change","revision":(\d+)/g)].map(([, at]) => Number(at)),
    close: () => client.abort(),
  };
}

it('streams that share sockets outlive the requests that own them', { tags: 'long' }, async () => {
  const deployment = await deploy({ latencyMs: 0, creationMs: 0, vars: { MEMBERS: '1' } });
  const put = async () =>
    expect((await deployment.call('PUT', '/v1/kv/k?timeout=60s', 'v')).status).toBeLessThan(300);
  await put();
  const watches = [];
  for (let n = 0; n < unsharedMax + streamsPerSocket + 8; n += 1)
    watches.push(await watch(deployment));
  const shared = watches.slice(unsharedMax);
  const revisions: number[] = [];
  // The first stream owns a socket, and the newest one takes over.
  for (const leaving of [[], [0], [0, -1, streamsPerSocket - 3]]) {
    for (const at of leaving) shared.splice(at, 1)[0]?.close();
    // The runtime may notice a closed connection only when it writes to it.
    for (let n = 0; n < 3; n += 1) {
      await put();
      revisions.push(3 + revisions.length);
      await expect
        .poll(() => shared.map((stream) => stream.revisions()))
        .toEqual(shared.map(() => revisions));
    }
  }
  expect(deployment.log()).not.toMatch(/uncaught|on behalf of a different request/i);
});
