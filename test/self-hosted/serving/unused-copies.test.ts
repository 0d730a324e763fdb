/** The copies that a conversion has left on the node that inherits the slots of a removed node. */
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { tenantsPath } from '../../../self-hosted/common/nodes.ts';
import {
  databaseOf,
  databasesDirectory,
  objectIdOf,
} from '../../../self-hosted/node/serving/database-files.ts';
import { deleteUnusedCopies } from '../../../self-hosted/node/serving/unused-copies.ts';

it.each([
  ['purged', false],
  ['complete', true],
])('the old copy of an inherited slot goes only with a purge: %s', async (verdict, isKept) => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-copies-'));
  const server = createServer((request, response) =>
    response.end(JSON.stringify(request.url === tenantsPath ? ['default'] : verdict)),
  );
  onTestFinished(() => {
    server.close().closeAllConnections();
    rmSync(directory, { recursive: true });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const ring = [
    { node: 2, since: 3 },
    { node: 2, since: 1 },
  ];
  const list = { version: 3, next: 3, ring, nodes: [{ number: 2, name: 'b', url }] };
  const cluster = {
    id: 'id',
    secret: 's',
    token: 't',
    self: 'b',
    number: 2,
    waitsFor: [],
    ...list,
  };
  const names = ['default/1', 'default/1@3', 'default/2'];
  const files = names.map((name) => databaseOf(directory, objectIdOf(name)));
  mkdirSync(databasesDirectory(directory), { recursive: true });
  for (const file of files) writeFileSync(file, '');
  expect(await deleteUnusedCopies(directory, cluster, null, () => {})).toBe(true);
  expect(files.map((file) => existsSync(file))).toEqual([isKept, true, true]);
});
