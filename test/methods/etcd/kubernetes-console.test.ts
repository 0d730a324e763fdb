/**
 * The console decodes what a real kube-apiserver stores into the objects that its API returns.
 * With RECORD=true, the test also rewrites the sample that `npm test` uses.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { formatOf, type KubernetesFormat } from '../../../console/formats/format.ts';
import { objectOf, yamlOf } from '../../../console/formats/kubernetes.ts';
import { type Bridge, startBridge } from '../../support/bridge.ts';
import { type ApiResponse, ControlPlane, kubernetesVersion } from '../../support/kubernetes.ts';
import { type RecordedObject, recordedValue, samplePath } from '../../support/kubernetes-sample.ts';
import { type Server, startServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const slow = { timeout: waits.recovery, interval: 250 };
const web = '/apis/apps/v1/namespaces/shop/deployments/web';

describe.skipIf(kubernetesVersion() === null)('the console and a real kube-apiserver', () => {
  let server: Server;
  let bridge: Bridge;
  let plane: ControlPlane;

  beforeAll(async () => {
    server = await startServer({ members: 1 });
    bridge = await startBridge(server.url, []);
    plane = await ControlPlane.start(bridge.address, ['deployment', 'replicaset']);
  }, 240_000);

  afterAll(async () => {
    await plane?.stop();
    await bridge?.stop();
    await server?.stop();
  }, 60_000);

  /** Compares each stored object with the API's, unless a controller has changed it in between. */
  async function compareAll(prefix: string): Promise<RecordedObject[]> {
    const response = await fetch(`${server.url}/v1/kv?prefix=${prefix}&limit=1000`);
    const { items } = (await response.json()) as {
      items: { key: string; value: string; encoding?: string; mod_revision: number }[];
    };
    const compared: RecordedObject[] = [];
    for (const { key, encoding, mod_revision: revision, ...item } of items) {
      // The API server's own records, which its API does not serve.
      if (/^\/registry\/(ranges|masterleases|peerserverleases)\//.test(key)) continue;
      const value = encoding === 'base64' ? item.value : Buffer.from(item.value).toString('base64');
      const format = formatOf(recordedValue({ key, value })) as KubernetesFormat;
      expect([key, format.type]).toEqual([key, 'kubernetes']);
      // Definitions are stored in a version that the API no longer serves.
      if (format.kind === 'CustomResourceDefinition') continue;
      const { status, body } = await plane.request('GET', pathOf(format));
      if (status === 404 && format.kind === 'Pod') continue;
      expect([key, status]).toEqual([key, 200]);
      if (body.metadata.resourceVersion !== String(revision)) continue;
      const options = { resourceVersion: revision, hasManagedFields: true };
      const shown = parse(yamlOf(objectOf(format)?.revealed ?? {}, options), { version: '1.1' });
      dropDefaults(body);
      expect.soft(shown, key).toEqual(body);
      compared.push({ key, value, revision, object: body });
    }
    return compared;
  }

  it('every stored object is shown as the API returns it', async () => {
    const objects = parse(
      readFileSync(join(import.meta.dirname, 'kubernetes-objects.yaml'), 'utf8'),
    );
    for (const { path, object } of objects)
      await expect
        .poll(() => plane.request('POST', path, object), slow)
        .toMatchObject({ status: 201 });
    const status = async () => (await plane.request('GET', web)).body.status;
    await expect.poll(status, slow).toMatchObject({ replicas: 2 });
    const first = await compareAll('/registry/');
    expect(new Set(first.map(({ object }) => object.kind)).size).toBeGreaterThan(25);

    const { body } = await plane.request('GET', web);
    const [container] = body.spec.template.spec.containers;
    container.image = container.image.replace(':v1', ':v2');
    delete body.metadata.resourceVersion;
    const changed = await plane.request('PUT', web, body);
    expect(changed.status).toBe(200);
    const revision = Number(changed.body.metadata.resourceVersion);
    const key = '/registry/deployments/shop/web';
    const stored = await fetch(
      `${server.url}/v1/kv/${encodeURIComponent(key)}?revision=${revision}`,
    );
    const value = Buffer.from(await stored.arrayBuffer()).toString('base64');
    expect(formatOf(recordedValue({ key, value }))).toMatchObject({ kind: 'Deployment' });

    if (process.env.RECORD !== 'true') return;
    const kinds = new Set<string>();
    const sample = first.filter(
      ({ key, object: { kind } }) =>
        /\/shop(\/|$)/.test(key) || (!kinds.has(kind) && kinds.add(kind)),
    );
    sample.push({ key, value, revision, object: changed.body });
    writeFileSync(samplePath, gzipSync(JSON.stringify(sample)));
  });
});

/** The API server fills in these fields when it reads an object. They are not stored. */
function dropDefaults({ kind, metadata, spec, status }: ApiResponse['body']): void {
  if (kind === 'Job') delete metadata.labels;
  if (kind === 'PersistentVolumeClaim') delete status.phase;
  for (const claim of spec?.volumeClaimTemplates ?? []) {
    delete claim.apiVersion;
    delete claim.kind;
  }
}

function pathOf({ apiVersion, kind, namespace, name }: KubernetesFormat): string {
  const plural =
    kind === 'Endpoints' ? kind : `${kind}s`.replace(/ss$/, 'ses').replace(/ys$/, 'ies');
  const group = apiVersion === 'v1' ? '/api/v1' : `/apis/${apiVersion}`;
  return `${group}${namespace && `/namespaces/${namespace}`}/${plural.toLowerCase()}/${name}`;
}
