/**
 * Tests a bridge with several targets: which one gets a call, what is sent twice, and what is
 * logged.
 */

import { once } from 'node:events';
import { copyFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createServer as createTlsServer, type Server, type TLSSocket } from 'node:tls';
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { refuse } from '../../../etcd/node/bridge/listener/refusals.ts';
import { type TargetTlsFiles, targetTls } from '../../../etcd/node/bridge/upstream/target-tls.ts';
import { Upstream } from '../../../etcd/node/bridge/upstream/upstream.ts';
import { frame, protobufType } from '../../../src/common/protocol/encoding/frames.ts';
import { etcdErrors } from '../../../src/common/protocol/errors.ts';
import { cutOffReason, deploymentHeader } from '../../../src/common/protocol/serving-check.ts';
import { testCallContext } from '../../support/call-context.ts';
import { certPath } from '../../support/cert-path.ts';
import { freePort } from '../../support/free-port.ts';
import { emptyMessage, type StubHandler, startStubService } from '../../support/stub-service.ts';
import { waits } from '../../support/waits.ts';

const eventually = <T>(check: () => T) => vi.waitFor(check, { timeout: waits.prompt });
const unknown = { message: etcdErrors.OutcomeUnknown.message };
const empty = new Uint8Array();
const hang: StubHandler = () => {};

let log: string[];
beforeEach(() => {
  log = [];
  const spy = vi.spyOn(console, 'error').mockImplementation((line) => void log.push(line));
  return () => spy.mockRestore();
});

/** A node that records the calls it gets. `probe` and `call` choose its responses. */
async function startNode() {
  // No other test may take the port after this node has stopped.
  const stub = await startStubService(await freePort());
  const probe: StubHandler = (response) => response.end('ok\n');
  const node = { ...stub, calls: [] as string[], probe, call: emptyMessage };
  stub.handler = (response, request, body) => {
    const { url = '' } = request;
    if (url === '/version') response.end('{}');
    else if (url === '/readyz/serving') node.probe(response, request, body);
    else {
      node.calls.push(url.replace('/v3/', ''));
      node.call(response, request, body);
    }
  };
  onTestFinished(() => stub.stop());
  return node;
}

async function startTwo() {
  const [a, b] = [await startNode(), await startNode()];
  const upstream = new Upstream({ url: a.url, otherUrls: [b.url], tenant: null, token: null });
  onTestFinished(() => upstream.close());
  const unary = upstream.targets.withFailover(upstream);
  const call = (path: string) => unary.call(path, empty, testCallContext()).catch((error) => error);
  return { a, b, upstream, call };
}

const failing =
  (reason: string): StubHandler =>
  (response) =>
    response.writeHead(503).end(`[-]serving failed: ${reason}\n\n`);

describe('several targets', () => {
  it('a write that had no connection goes to the next target, and the cause is logged once', async () => {
    const { a, b, upstream, call } = await startTwo();
    await a.stop();
    for (const _ of [1, 2, 3]) expect(await call('kv/put')).toHaveLength(0);
    expect(b.calls).toEqual(['kv/put', 'kv/put', 'kv/put']);
    await eventually(async () => expect(await upstream.isReachable()).toBe(true));
    expect(await upstream.page('/version')).toMatchObject({ status: 200 });
    const refused = `quorate bridge: target ${a.url} is unavailable: connection refused`;
    await eventually(() => expect(log).toContain(refused));
    expect(log.filter((line, at) => line === log[at - 1])).toEqual([]);
    await b.stop();
    expect(await upstream.isReachable()).toBe(false);
  });

  const { code, message } = etcdErrors.NoLeader;
  describe.each<[string, StubHandler, object]>([
    ['loses the connection', (response) => response.destroy(), unknown],
    [
      'has no leader',
      (response) => response.writeHead(503).end(JSON.stringify({ code, message })),
      { message },
    ],
  ])('when a target %s', (_, handler, error) => {
    it('a write is not sent again, and the next one goes to another target', async () => {
      const { a, b, call } = await startTwo();
      a.call = handler;
      expect(await call('kv/put')).toMatchObject(error);
      expect(await call('kv/txn')).toHaveLength(0);
      expect([a.calls, b.calls]).toEqual([['kv/put'], ['kv/txn']]);
    });

    it('a read is sent to each target at most once', async () => {
      const { a, b, call } = await startTwo();
      a.call = handler;
      expect(await call('kv/range')).toHaveLength(0);
      b.call = handler;
      expect(await call('kv/range')).toMatchObject(error);
      expect([a.calls.length, b.calls.length]).toEqual([2, 2]);
    });
  });

  it.each<[string, StubHandler, string]>([
    ['is frozen', hang, 'it does not respond'],
    ['is cut off', failing(cutOffReason), cutOffReason],
  ])('no call keeps waiting for a target that %s', { tags: 'long' }, async (_, probe, cause) => {
    const { a, b, upstream, call } = await startTwo();
    a.call = (response, { url }) => {
      if (url?.endsWith('snapshot'))
        response.writeHead(200, { 'content-type': protobufType }).write(frame(0, empty));
    };
    const snapshot = upstream.stream('maintenance/snapshot', empty, testCallContext());
    const calls = Promise.all(['kv/put', 'lock/lock', 'kv/range'].map(call));
    await snapshot.next();
    await eventually(() => expect(a.calls).toHaveLength(4));
    const healthy = a.probe;
    a.probe = probe;
    await expect(snapshot.next()).rejects.toMatchObject(unknown);
    expect(await calls).toMatchObject([unknown, unknown, { length: 0 }]);
    expect(b.calls).toEqual(['kv/range']);
    expect(log).toContain(`quorate bridge: target ${a.url} is unavailable: ${cause}`);
    [a.probe, a.call] = [healthy, emptyMessage];
    await eventually(() =>
      expect(log).toContain(`quorate bridge: target ${a.url} is available again`),
    );
    await b.stop();
    await eventually(async () => expect(await call('kv/range')).toHaveLength(0));
  });

  it('a target with a full disk finishes its calls, and gets new ones only as the last resort', {
    tags: 'long',
  }, async () => {
    const { a, b, upstream, call } = await startTwo();
    const held = Promise.withResolvers<() => void>();
    a.call = (...all) => held.resolve(() => emptyMessage(...all));
    const put = call('kv/put');
    const finish = await held.promise;
    a.probe = failing('the disk is full');
    await eventually(() => expect(upstream.targets.current.url).toBe(b.url));
    finish();
    expect(await put).toHaveLength(0);
    a.call = emptyMessage;
    await b.stop();
    await eventually(async () => expect(await call('kv/range')).toHaveLength(0));
  });

  it('a target without /readyz/serving is unhealthy, even if it serves /version', async () => {
    const { a, upstream } = await startTwo();
    a.probe = (response) => response.writeHead(404).end('404 page not found\n');
    await eventually(async () =>
      expect((await upstream.targets.all[0]?.probe())?.cause).toContain('with status 404'),
    );
  });
});

describe('targets of different deployments', () => {
  const memberOf =
    (deployment: string): StubHandler =>
    (response) =>
      response.writeHead(200, deployment ? { [deploymentHeader]: deployment } : {}).end('ok\n');

  async function startThree(...probes: [StubHandler, StubHandler, StubHandler]) {
    const [a, b, c] = [await startNode(), await startNode(), await startNode()];
    [a.probe, b.probe, c.probe] = probes;
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
    const upstream = new Upstream({
      url: a.url,
      otherUrls: [b.url, c.url],
      tenant: null,
      token: null,
    });
    onTestFinished(() => upstream.close().finally(() => vi.useRealTimers()));
    const probed = (...expected: (string | null)[]) =>
      eventually(() => {
        vi.advanceTimersByTime(1_000);
        expect(upstream.targets.all.map(({ deployment }) => deployment)).toEqual(expected);
      });
    const put = () => eventually(() => upstream.call('kv/put', empty, testCallContext()));
    return { a, b, c, upstream, probed, put };
  }

  it('a foreign target is logged, and is not used even as the last resort', {
    tags: 'long',
  }, async () => {
    const { a, b, c, upstream, probed, put } = await startThree(
      memberOf('x'),
      memberOf('y'),
      memberOf('x'),
    );
    await probed('x', 'y', 'x');
    await eventually(() =>
      expect(log.join()).toContain(`${b.url} is unavailable: it belongs to another`),
    );
    await a.stop();
    await put();
    await c.stop();
    await expect(upstream.call('kv/put', empty, testCallContext())).rejects.toThrow();
    expect(await upstream.isReachable()).toBe(false);
    expect([b.calls, c.calls]).toEqual([[], ['kv/put']]);
  });

  it('a target that has not responded yet is skipped, and one without the header is used', async () => {
    const { a, b, c, probed, put } = await startThree(memberOf('x'), hang, memberOf(''));
    await probed('x', null, '');
    await a.stop();
    await put();
    expect([b.calls, c.calls]).toEqual([[], ['kv/put']]);
  });

  it('the bridge leaves a target that changes its deployment, until all of its own have', async () => {
    const { a, b, c, probed, put } = await startThree(memberOf('x'), memberOf('y'), memberOf('x'));
    await probed('x', 'y', 'x');
    a.probe = memberOf('z');
    await probed('z', 'y', 'x');
    await put();
    expect(a.calls).toEqual([]);
    c.probe = memberOf('z');
    await probed('z', 'y', 'z');
    await c.stop();
    await put();
    expect([a.calls, b.calls, c.calls]).toEqual([['kv/put'], [], ['kv/put']]);
  });
});

describe('a target with TLS', () => {
  const [cert, key] = ['server.pem', 'server.key'].map((name) => readFileSync(certPath(name)));
  const ca = certPath('authority.pem');

  async function connectTo(server: Server, files: TargetTlsFiles) {
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const upstream = new Upstream({ url, tls: targetTls(files), tenant: null, token: null });
    onTestFinished(async () => {
      await upstream.close();
      server.close();
    });
    return upstream;
  }

  const put = (upstream: Upstream) => upstream.call('kv/put', empty, testCallContext());

  it.each<[string, TargetTlsFiles, boolean]>([
    ['unknown CA; set --target-cacert', {}, false],
    ['client certificate', { ca }, true],
    ['status 403 (no certificate was presented)', { ca }, false],
  ])('logs "%s"', { tags: 'long' }, async (cause, files, rejectUnauthorized) => {
    const options = { cert, key, requestCert: true, rejectUnauthorized };
    const server = createTlsServer(options, (socket) => {
      socket.on('error', () => {});
      socket.once('data', () => refuse(socket, 'no certificate was presented'));
    });
    const upstream = await connectTo(server, files);
    await eventually(async () => {
      await expect(put(upstream)).rejects.toThrow();
      expect(log.at(-1)).toContain(cause);
    });
  });

  it('is presented a renewed certificate, and the old one while the renewal is incomplete', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'quorate-target-'));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const files = { ca, cert: join(directory, 'cert'), key: join(directory, 'key') };
    copyFileSync(certPath('alice.pem'), files.cert);
    copyFileSync(certPath('alice.key'), files.key);
    const options = { cert, key, ca: readFileSync(ca), requestCert: true };
    const nameOf = (socket: unknown) => (socket as TLSSocket).getPeerCertificate().subject.CN;
    const server = createServer(options, ({ socket }, response) =>
      response
        .writeHead(200, { 'content-type': protobufType, connection: 'close' })
        .end(nameOf(socket)),
    );
    const upstream = await connectTo(server, files);
    const presented = async () => Buffer.from(await put(upstream)).toString();
    expect(await presented()).toBe('alice');
    copyFileSync(certPath('server.pem'), files.cert);
    expect([await presented(), await presented()]).toEqual(['alice', 'alice']);
    expect(log.filter((line) => line.includes('does not match'))).toHaveLength(1);
    copyFileSync(certPath('server.key'), files.key);
    expect(await presented()).toBe('localhost');
    const upgraded = new Promise((resolve) =>
      server.once('upgrade', (_, socket) => {
        resolve(nameOf(socket));
        socket.destroy();
      }),
    );
    // A stall can make the handshake time out.
    const opened = () => once(upstream.openWatch(testCallContext()), 'error');
    await eventually(async () =>
      expect(await Promise.race([upgraded, opened()])).toBe('localhost'),
    );
  });
});
