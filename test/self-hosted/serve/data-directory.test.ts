// @module-tag long
/** Lost files, a full disk, and the files of purged and defragmented tenants, on workerd. */
import { once } from 'node:events';
import { copyFileSync, readdirSync, readFileSync, rmSync, truncateSync } from 'node:fs';
import { request } from 'node:http';
import { join } from 'node:path';
import { expect, it, vi } from 'vitest';
import type { DiskSpace } from '../../../self-hosted/common/disk.ts';
import {
  databaseOf,
  databasesDirectory,
  objectIdOf,
} from '../../../self-hosted/node/serving/database-files.ts';
import { type Server, withServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const token = 'secret-token';
const options = { members: 1, watchesDisk: true, env: { API_TOKEN: token } } as const;

async function call({ url }: Server, method: string, path: string, body?: string) {
  const headers = { authorization: `Bearer ${token}`, connection: 'close' };
  const response = await fetch(url + path, { method, headers, ...(body && { body }) });
  return { status: response.status, text: await response.text() };
}

/** Repeats the request until the response has that status, because a stalled process causes timeouts. */
function untilStatus(status: number, ...sent: Parameters<typeof call>): Promise<string> {
  return vi.waitFor(async () => {
    const response = await call(...sent);
    expect(response.status === 201 ? 200 : response.status, response.text).toBe(status);
    return response.text;
  }, waits.recovery);
}

const fileOf = ({ dataDir }: Server, tenant: string) =>
  databaseOf(dataDir, objectIdOf(`${tenant}/1`));
const noteOf = ({ dataDir }: Server, tenant: string) =>
  join(dataDir, 'notes', 'databases', `${tenant}.1`);

function filesWith({ dataDir }: Server, text: string): string[] {
  const directory = databasesDirectory(dataDir);
  return readdirSync(directory).filter((name) =>
    readFileSync(join(directory, name)).includes(text),
  );
}

function untilNoted(server: Server, tenant: string, index: number): Promise<void> {
  return vi.waitFor(() => {
    const { committed } = JSON.parse(readFileSync(noteOf(server, tenant), 'utf8'));
    expect(committed).toBeGreaterThanOrEqual(index);
  }, waits.recovery);
}

async function commitIndexOf(server: Server, tenant: string): Promise<number> {
  return JSON.parse(await untilStatus(200, server, 'GET', `/t/${tenant}/v1/status`)).members[0]
    .commitIndex;
}

it('a lost or outdated database fails its own tenant, until the operator accepts the loss', async () => {
  await withServer(options, async (server) => {
    for (const tenant of ['emptied', 'older', 'intact'])
      await untilStatus(200, server, 'PUT', `/t/${tenant}/v1/kv/a`, '1');
    const older = fileOf(server, 'older');
    for (const suffix of ['', '-wal']) copyFileSync(older + suffix, `${older}.copy${suffix}`);
    await untilStatus(200, server, 'PUT', '/t/older/v1/kv/a', '2');
    for (const tenant of ['emptied', 'older'])
      await untilNoted(server, tenant, await commitIndexOf(server, tenant));
    await server.kill9();
    truncateSync(fileOf(server, 'emptied'));
    for (const suffix of ['', '-wal']) copyFileSync(`${older}.copy${suffix}`, older + suffix);
    rmSync(`${older}-shm`);
    await server.restart();

    for (const tenant of ['emptied', 'older']) {
      expect(await untilStatus(500, server, 'GET', `/t/${tenant}/v1/kv/a`)).toContain(
        'database file',
      );
      await untilStatus(500, server, 'PUT', `/t/${tenant}/v1/kv/a`, '3');
      await untilStatus(503, server, 'GET', `/t/${tenant}/health`);
      expect(server.log()).toContain(`notes/databases/${tenant}.1`);
    }
    expect(await untilStatus(200, server, 'GET', '/t/intact/v1/kv/a')).toBe('1');

    for (const tenant of ['emptied', 'older']) rmSync(noteOf(server, tenant));
    await server.restart();
    await untilStatus(404, server, 'GET', '/t/emptied/v1/kv/a');
    expect(await untilStatus(200, server, 'GET', '/t/older/v1/kv/a')).toBe('1');
  });
});

it('after the loss of a majority, the error names the recovery options and the notes name the files to remove', async () => {
  await withServer({ ...options, members: 3 }, async (server) => {
    await untilStatus(200, server, 'PUT', '/v1/kv/a', '1');
    const notes = [1, 2, 3].map((slot) =>
      join(server.dataDir, 'notes', 'databases', `default.${slot}`),
    );
    const files = await vi.waitFor(
      () =>
        notes.map((note) =>
          join(databasesDirectory(server.dataDir), JSON.parse(readFileSync(note, 'utf8')).file),
        ),
      waits.recovery,
    );
    const remove = (file: string) => {
      for (const suffix of ['', '-wal', '-shm']) rmSync(file + suffix, { force: true });
    };
    await server.kill9();
    files.slice(0, 2).forEach(remove);
    await server.restart();
    expect(await untilStatus(500, server, 'PUT', '/v1/kv/a', '2')).toContain('/v1/recover');

    await server.kill9();
    [...files, ...notes].forEach(remove);
    await server.restart();
    await untilStatus(404, server, 'GET', '/v1/kv/a');
  });
});

it('a lost registry is reported as an error instead of appearing empty', async () => {
  await withServer(options, async (server) => {
    await untilStatus(200, server, 'PUT', '/admin/tenants/acme', '{}');
    await untilNoted(server, '_system', 1);
    await server.kill9();
    truncateSync(fileOf(server, '_system'));
    await server.restart();
    await vi.waitFor(async () => {
      expect((await call(server, 'GET', '/admin/tenants')).text).toContain('database file');
    }, waits.recovery);
  });
});

it('deleted values are in no file after a purge, or after a defragmentation and a restart', async () => {
  await withServer(options, async (server) => {
    await untilStatus(200, server, 'PUT', '/admin/tenants/acme', '{}');
    await untilStatus(200, server, 'PUT', '/t/acme/v1/kv/a', 'purged-'.repeat(5_000));
    await untilStatus(200, server, 'PUT', '/v1/kv/a', 'compacted-'.repeat(5_000));
    expect(filesWith(server, 'purged-')).not.toEqual([]);
    await call(server, 'DELETE', '/admin/tenants/acme?purge=1');
    await vi.waitFor(() => expect(filesWith(server, 'purged-')).toEqual([]), waits.job);

    // A short value shares the log's last row with later entries.
    await untilStatus(200, server, 'PUT', '/v1/kv/a', 'compacted-');
    const { revision } = JSON.parse(await untilStatus(200, server, 'PUT', '/v1/kv/a', 'kept'));
    await call(server, 'POST', '/v1/compact', JSON.stringify({ revision, physical: true }));
    await untilStatus(410, server, 'GET', `/v1/kv/a?at=${revision - 1}`);
    await untilStatus(200, server, 'POST', '/v3/maintenance/defragment', '{}');
    await server.restart();
    expect(filesWith(server, 'compacted-')).toEqual([]);
    expect(await untilStatus(200, server, 'GET', '/v1/kv/a')).toBe('kept');
    await untilStatus(200, server, 'PUT', '/v1/kv/b', '1');
  });
});

/** Stands in for `quorate serve`, which reports again only if the real free space changes by a tenth. */
async function reportDiskSpace({ dataDir }: Server, room: DiskSpace['room']): Promise<void> {
  const socketPath = join(dataDir, 'run', 'sockets', 'disk.sock');
  const sent = request({ socketPath, path: '/space', method: 'POST', agent: false });
  const [response] = await once(sent.end(JSON.stringify({ room, freeBytes: 0 })), 'response');
  expect(response.resume().statusCode).toBe(204);
}

it('a full disk is reported everywhere, while reads and purges work', async () => {
  await withServer(options, async (server) => {
    await untilStatus(200, server, 'PUT', '/v1/kv/a', '1');
    await untilStatus(200, server, 'PUT', '/admin/tenants/acme', '{}');
    await vi.waitFor(async () => {
      await reportDiskSpace(server, 'low');
      const refusal = JSON.parse((await call(server, 'PUT', '/v1/kv/b', '1')).text);
      expect(refusal).toMatchObject({ status: 507, code: 'disk-full', outcome: 'not-applied' });
      expect((await call(server, 'GET', '/v1/kv/a')).text).toBe('1');
      for (const [path, status, text] of [
        ['/health', 503, 'the disk is full'],
        ['/readyz', 503, '[-]disk_space failed'],
        ['/readyz/serving', 503, '[-]serving failed: the disk is full'],
        ['/livez', 200, 'ok'],
        ['/v1/status', 200, '"health":"disk-full"'],
        ['/v1/overview', 200, '"reason":"disk-full"'],
        ['/metrics', 200, 'quorate_member_disk_full{tenant="default",place="1"} 1'],
      ] as const)
        expect(await call(server, 'GET', path)).toEqual({
          status,
          text: expect.stringContaining(text),
        });
    }, waits.recovery);
    await call(server, 'DELETE', '/admin/tenants/acme?purge=1');
    await untilStatus(404, server, 'GET', '/admin/tenants/acme');
    await reportDiskSpace(server, 'enough');
    await untilStatus(200, server, 'PUT', '/v1/kv/b', '2');
    await untilStatus(200, server, 'GET', '/health');
  });
});
