/**
 * One Kubernetes control plane for each customer, all stored in one service, which a test kills.
 */
import { readFileSync } from 'node:fs';
import { Command } from 'commander';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { parseAllDocuments } from 'yaml';
import { defineServe } from '../../../self-hosted/node/serve.ts';
import { type Bridge, startBridge } from '../../support/bridge.ts';
import { ControlPlane, create, follow, kubernetesVersion } from '../../support/kubernetes.ts';
import { type Server, startServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const version = kubernetesVersion();
if (version === null)
  console.log('No kube-apiserver on the PATH (conda-forge: kubernetes-server): nothing to run.');

const namespaces = '/api/v1/namespaces';
const core = `${namespaces}/shop`;
const objects = 150;
const writers = 8;

describe.skipIf(version === null)(`Kubernetes ${version}`, () => {
  let server: Server;
  const bridges: Bridge[] = [];
  const planes: ControlPlane[] = [];

  beforeAll(async () => {
    server = await startServer();
    for (const tenant of ['acme', 'globex'])
      bridges.push(await startBridge(server.url, ['--tenant', tenant]));
    const [acme, globex] = bridges as [Bridge, Bridge];
    planes.push(await ControlPlane.start(acme.address, ['deployment', 'replicaset']));
    planes.push(await ControlPlane.start(globex.address));
    const created = await planeOf(0).request('POST', namespaces, { metadata: { name: 'shop' } });
    expect(created.status).toBe(201);
  }, 240_000);

  afterAll(async () => {
    for (const plane of planes) await plane.stop();
    for (const bridge of bridges) await bridge.stop();
    await server.stop();
  }, 60_000);

  const planeOf = (customer: number) => planes[customer] as ControlPlane;

  it('each customer has a cluster of its own', async () => {
    expect((await planeOf(0).request('GET', core)).status).toBe(200);
    expect((await planeOf(1).request('GET', core)).status).toBe(404);
  });

  it('accepts the manifest for three nodes, under the restricted Pod Security Standard', async () => {
    const labels = { 'pod-security.kubernetes.io/enforce': 'restricted' };
    await create(planeOf(1), namespaces, 'store', { metadata: { name: 'store', labels } });
    const manifest = readFileSync('deploy/kubernetes/quorate.yaml', 'utf8');
    const objects = parseAllDocuments(manifest).map((document) => document.toJS());
    const { spec } = objects[0].spec.template;
    const claim = { name: 'data', persistentVolumeClaim: { claimName: 'data-quorate-0' } };
    const pod = {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: { name: 'quorate-0' },
      spec: { ...spec, volumes: [...spec.volumes, claim] },
    };
    for (const object of [...objects, pod]) {
      const group = object.apiVersion === 'v1' ? '/api/v1' : `/apis/${object.apiVersion}`;
      const path = `${group}/namespaces/store/${object.kind.toLowerCase()}s`;
      const validate = async () =>
        (await planeOf(1).request('POST', `${path}?dryRun=All&fieldValidation=Strict`, object))
          .body;
      await expect.poll(validate, { timeout: waits.recovery }).toMatchObject({ kind: object.kind });
    }
    const serve = new Command();
    defineServe(serve, { worker: () => Promise.reject(new Error('not started')) });
    expect(serve.parseOptions(spec.containers[0].args)).toEqual({
      operands: ['serve'],
      unknown: [],
    });
  });

  it('a deployment gets its pods', async () => {
    const labels = { app: 'web' };
    const containers = [{ name: 'web', image: 'none' }];
    const created = await planeOf(0).request('POST', `/apis/apps/v1/namespaces/shop/deployments`, {
      metadata: { name: 'web' },
      spec: {
        replicas: 3,
        selector: { matchLabels: labels },
        template: { metadata: { labels }, spec: { containers } },
      },
    });
    expect(created.status).toBe(201);
    const pods = async () => (await planeOf(0).request('GET', `${core}/pods`)).body.items.length;
    await expect.poll(pods, { timeout: waits.recovery }).toBe(3);
  });

  it('writers with a stale object get a conflict, and no update is lost', async () => {
    const counter = `${core}/configmaps/counter`;
    await planeOf(0).request('POST', `${core}/configmaps`, {
      metadata: { name: 'counter' },
      data: { n: '0' },
    });
    const add = async () => {
      for (let status = 409; status === 409;) {
        const { body } = await planeOf(0).request('GET', counter);
        const data = { n: String(Number(body.data.n) + 1) };
        ({ status } = await planeOf(0).request('PUT', counter, { ...body, data }));
        expect([200, 409]).toContain(status);
      }
    };
    await Promise.all(
      Array.from({ length: 4 }, async () => {
        for (let n = 0; n < 10; n += 1) await add();
      }),
    );
    expect((await planeOf(0).request('GET', counter)).body.data.n).toBe('40');
  });

  it('every object is stored and watched exactly once, although the store is killed', async () => {
    const all = `${core}/secrets`;
    const since = (await planeOf(0).request('GET', all)).body.metadata.resourceVersion;
    const stopped = new AbortController();
    const seen: string[] = [];
    const watching = follow(planeOf(0), all, since, seen, stopped.signal);
    let next = 0;
    const write = async () => {
      for (let n = next++; n < objects; n = next++) await create(planeOf(0), all, `s${n}`);
    };
    const writing = Promise.all(Array.from({ length: writers }, write));
    await expect.poll(() => next, { timeout: waits.recovery }).toBeGreaterThan(objects / 3);
    await server.kill9();
    await server.restart();
    await writing;

    const names = new Set<string>();
    const revisions = new Set<string>();
    let continueToken = '';
    do {
      const { body } = await planeOf(0).request('GET', `${all}?limit=40&continue=${continueToken}`);
      for (const { metadata } of body.items) names.add(metadata.name);
      revisions.add(body.metadata.resourceVersion);
      continueToken = body.metadata.continue ?? '';
    } while (continueToken !== '');
    expect([names.size, revisions.size]).toEqual([objects, 1]);
    await expect.poll(() => seen.length, { timeout: waits.recovery }).toBe(objects);
    expect(new Set(seen).size).toBe(objects);
    stopped.abort();
    await watching;
  });
});
