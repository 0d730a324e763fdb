// @module-tag long
/** The copies of databases that converting a standalone server leaves on each node. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, vi } from 'vitest';
import { type Cluster, readCluster } from '../../../self-hosted/node/serving/cluster-file.ts';
import {
  databaseOf,
  databasesDirectory,
  objectIdOf,
} from '../../../self-hosted/node/serving/database-files.ts';
import { deleteUnusedCopies } from '../../../self-hosted/node/serving/unused-copies.ts';
import { withNodes } from '../../support/nodes.ts';
import { type Server, withServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const env = { API_TOKEN: 'secret', OPEN_DEFAULT: 'true', MEMBERS: '1' };
const headers = { authorization: 'Bearer secret' };
const erased = 'value-of-a-purged-tenant';
const eventually = (work: () => Promise<void>) =>
  vi.waitFor(work, { timeout: waits.recovery, interval: 250 });

const clean = ({ dataDir }: Server) =>
  deleteUnusedCopies(dataDir, readCluster(dataDir) as Cluster, null, () => {});
const hasErasedValue = ({ dataDir }: Server) =>
  readdirSync(databasesDirectory(dataDir)).some((name) =>
    readFileSync(join(databasesDirectory(dataDir), name)).includes(erased),
  );

it('a copy is deleted once its tenant is complete or purged, and not before', async () => {
  const fill = (dataDir: string) =>
    withServer({ dataDir, members: 1, env }, async ({ url }) => {
      const put = (path: string, body: string) =>
        fetch(url + path, { method: 'PUT', body, headers });
      expect((await put('/admin/tenants/gone', '{}')).ok).toBe(true);
      expect((await put('/t/gone/v1/kv/k', erased)).ok).toBe(true);
      expect((await put('/t/a/v1/kv/k', 'kept')).ok).toBe(true);
    });
  const use = async (servers: Server[]) => {
    // Slot 1 of the tenant `a` is on the second node.
    const [first, host] = servers as [Server, Server, Server];
    const fileOf = ({ dataDir }: Server) => databaseOf(dataDir, objectIdOf('a/1'));
    const hasFile = (server: Server) => existsSync(fileOf(server));
    const hasData = (server: Server) =>
      [fileOf(server), `${fileOf(server)}-wal`].some(
        (file) => existsSync(file) && readFileSync(file).includes('kept'),
      );
    await eventually(async () => {
      const purge = { method: 'DELETE', headers };
      const response = await fetch(`${first.url}/admin/tenants/gone?purge=1`, purge);
      expect([202, 204, 404]).toContain(response.status);
    });
    expect(servers.some(hasErasedValue)).toBe(true);
    await host.kill9();
    expect([await clean(first), hasFile(first)]).toEqual([false, true]);
    await host.restart();
    for (const server of servers)
      await eventually(async () => expect(await clean(server)).toBe(true));
    expect(servers.map(hasData)).toEqual([false, true, false]);
    // If a copy had an alarm, workerd creates an empty database to deliver it.
    await eventually(async () => {
      for (const server of servers) await clean(server);
      expect(servers.map(hasFile)).toEqual([false, true, false]);
    });
    await eventually(async () => expect(servers.some(hasErasedValue)).toBe(false));
    await first.kill9();
    await first.restart();
    expect(first.log()).not.toContain('is missing');
    expect(await (await fetch(`${first.url}/t/a/v1/kv/k?timeout=60s`)).text()).toBe('kept');
  };
  await withNodes(use, fill, env);
});
