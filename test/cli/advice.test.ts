/** Tests the advice that the CLI adds to the service's error messages. */
import { expect, it } from 'vitest';
import { callsWith } from '../../cli/commands/connection.ts';
import { requestJson, requireAllKeys } from '../../cli/commands/requests.ts';
import { explainError } from '../../cli/commands/run.ts';
import { Calls } from '../../client/transport/calls.ts';
import { etcdErrors } from '../../src/common/protocol/errors.ts';
import { hasDataError } from '../../src/control/tenants/errors.ts';

it.each([
  [
    401,
    'unauthenticated',
    etcdErrors.UserEmpty.message,
    /has etcd authentication enabled; use --token/,
  ],
  [
    403,
    'permission-denied',
    'quorate bridge: client certificate rejected: expired',
    /--cert and --key/,
  ],
  [403, 'permission-denied', etcdErrors.PermissionDenied.message, /quorate whoami/],
  [409, 'tenant-exists', hasDataError('acme').message, /run `quorate tenants create acme --adopt`/],
])('adds advice to the error %i %s: %s', async (status, code, detail, advice) => {
  const problem = { status, code, detail, retryable: false, outcome: 'not-applied' };
  const headers = { 'content-type': 'application/problem+json' };
  const binding = { fetch: async () => new Response(JSON.stringify(problem), { status, headers }) };
  const calls = new Calls({ ...callsWith({ server: 'http://kv.example' }).settings, binding });
  expect(await requestJson({ calls }, 'GET', '/v1/snapshot').catch(explainError)).toMatch(advice);
});

it('advises no option after an unknown outcome, because many calls and commands lack `once`', async () => {
  const binding = { fetch: async () => new Response(null, { status: 504 }) };
  const calls = new Calls({ ...callsWith({ server: 'http://kv.example' }).settings, binding });
  expect(await requestJson({ calls }, 'DELETE', '/admin/tenants/acme').catch(explainError)).toMatch(
    /^commit-timeout: [^;]+; check whether the write took effect before you repeat it$/,
  );
});

it.each([{}, { allowIncomplete: true } as const])(
  'a snapshot or an export with %j begins by requiring its tenant',
  async (flags) => {
    const fetch = async (url: string, init: RequestInit) => {
      if (new Request(url, init).headers.get('prefer') !== 'existing-tenant')
        return Response.json({ moves: [] });
      const headers = { 'content-type': 'application/problem+json' };
      const problem = {
        status: 404,
        code: 'tenant-not-found',
        detail: 'no',
        retryable: false,
        outcome: 'not-applied',
      };
      return Response.json(problem, { status: 404, headers });
    };
    const calls = new Calls({
      ...callsWith({ server: 'http://kv.example' }).settings,
      binding: { fetch },
    });
    await expect(requireAllKeys({ calls }, flags)).rejects.toMatchObject({
      code: 'tenant-not-found',
    });
  },
);
