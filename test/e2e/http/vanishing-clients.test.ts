// @module-tag nightly
/**
 * A request may carry other clients' requests to the leader in a batch (src/group/batches.ts). If
 * its own client disconnects meanwhile, the other clients are not affected.
 *
 *   VANISHING_REQUESTS  2000  the number of requests that are served, and of those that vanish
 */
import { once } from 'node:events';
import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { Random } from '../../support/random.ts';
import { withServer } from '../../support/server.ts';
import { numberFromEnvironment } from '../../support/settings.ts';
import { waits } from '../../support/waits.ts';

const requests = numberFromEnvironment('VANISHING_REQUESTS', 2_000);
const steadyClients = 16;
const vanishingClients = 16;

it('a client that disconnects while its request carries a batch does not affect other clients', {
  timeout: 3 * waits.recovery,
}, async () => {
  await withServer({}, async ({ url, log }) => {
    const key = (name: string) => `${url}/v1/kv/${name}?timeout=60s`;
    expect((await fetch(key('first'), { method: 'PUT', body: 'x' })).status).toBe(201);
    let served = 0;
    let vanished = 0;
    let hasFailed = false;
    const isOver = () => hasFailed || Math.min(served, vanished) >= requests;

    /** Repeatedly writes a key and reads it back. */
    const steady = async (name: string) => {
      for (let round = 0; !isOver(); round += 1) {
        const put = await fetch(key(name), { method: 'PUT', body: String(round) });
        expect([name, round, put.status, await put.json()]).toEqual([
          ...[name, round, round === 0 ? 201 : 200],
          expect.objectContaining({ created: round === 0 }),
        ]);
        const read = await fetch(key(name));
        expect([name, read.status, await read.text()]).toEqual([name, 200, String(round)]);
        served += 2;
      }
    };

    /**
     * Sends a request, and disconnects before the response or soon after. Only as many requests
     * vanish as are served, because clients that never wait would flood a busy machine.
     */
    const vanishing = async (random: Random) => {
      const { hostname, port } = new URL(url);
      while (!isOver()) {
        if (vanished > served + vanishingClients) {
          await sleep(1);
          continue;
        }
        const socket = connect(Number(port), hostname);
        // A client that has not connected yet would vanish without a request.
        await once(socket, 'connect');
        socket.on('error', () => {});
        const head = random.next() < 0.5 ? 'GET /v1/kv/first' : 'PUT /v1/kv/other';
        const body = head.startsWith('PUT') ? 'content-length: 1\r\n\r\ny' : '\r\n';
        socket.write(`${head} HTTP/1.1\r\nhost: x\r\n${body}`);
        await sleep(random.integer(0, 12));
        if (random.next() < 0.7) socket.resetAndDestroy();
        else socket.destroy();
        vanished += 1;
      }
    };

    await Promise.all([
      ...Array.from({ length: steadyClients }, (_, at) => steady(`steady${at}`)),
      ...Array.from({ length: vanishingClients }, (_, at) => vanishing(new Random(at))),
    ]).catch((error) => {
      hasFailed = true;
      throw error;
    });
    // workerd may warn that the continuation of a vanished client's own request is cancelled.
    expect(log()).not.toMatch(/hung|behalf of a different request|TypeError|internal error/);
  });
});
