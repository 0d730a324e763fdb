/**
 * `quorate/testing` starts a real server for an application's tests (docs/reference/testing-reference.md). It
 * works with any test runner on Node.
 *
 *   const server = await startServer();
 *   afterAll(server.stop);
 *   test('greets', async () => {
 *     const { db } = await server.createTenant();
 *   });
 */
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { join } from 'node:path';
import { type Admin, connectAdmin, type NewTenant } from '../../../client/entries/admin.ts';
import { type Client, connect } from '../../../client/index.ts';
import type { Variables } from '../../../src/common/settings/settings.ts';

export interface ServerOptions {
  /** As in wrangler.toml (docs/reference/configuration.md). By default, `MEMBERS` is 1 and `API_TOKEN` is random. */
  readonly variables?: Variables | undefined;
}

export interface TestTenant {
  readonly name: string;
  /** The server's URL with `/t/{name}`. */
  readonly url: string;
  /** An API token with the scope `admin`, for this tenant only. */
  readonly token: string;
  readonly db: Client;
}

export interface TestServer {
  readonly url: string;
  /** The server's `API_TOKEN`. */
  readonly token: string;
  readonly admin: Admin;
  /** Creates an empty tenant with a new name. */
  readonly createTenant: (settings?: NewTenant) => Promise<TestTenant>;
  /** Stops the server and deletes its data. That also happens when this process exits or is killed. */
  readonly stop: () => Promise<void>;
}

/** Starts a server with no data on a free port of 127.0.0.1. */
export async function startServer({ variables = {} }: ServerOptions = {}): Promise<TestServer> {
  const token = variables.API_TOKEN || randomUUID();
  const supervisor = spawn(process.execPath, [join(import.meta.dirname, 'supervisor.js')], {
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    // The test runner's loaders and debugger are not meant for it.
    env: { ...process.env, NODE_OPTIONS: '' },
    // It has to outlive this process to clean up, also after Ctrl-C.
    detached: true,
    windowsHide: true,
  });
  const exited = once(supervisor, 'exit');
  supervisor.send({ ...variables, MEMBERS: variables.MEMBERS ?? '1', API_TOKEN: token });
  const [port] = await Promise.race([once(supervisor, 'message'), exited.then(() => [])]);
  if (port === undefined) throw new Error('the Quorate server did not start; see the error above');
  supervisor.unref();
  supervisor.channel?.unref();

  const url = `http://127.0.0.1:${port}`;
  const admin = connectAdmin(url, { token });
  return {
    url,
    token,
    admin,
    async createTenant(settings) {
      const { name } = await admin.tenants.create(`test-${randomUUID()}`, settings);
      const { token } = await admin.tokens.create(name, { name: 'test', scope: 'admin' });
      return { name, url: `${url}/t/${name}`, token, db: connect(url, { tenant: name, token }) };
    },
    async stop() {
      supervisor.ref();
      if (supervisor.connected) supervisor.disconnect();
      const [code] = await exited;
      if (code !== 0) throw new Error('the Quorate server failed; see the error above');
    },
  };
}
