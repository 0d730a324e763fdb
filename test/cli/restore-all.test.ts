// @module-tag long
/** The exit codes of restores and clones, which scripts use to detect an incomplete result. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { Command } from 'commander';
import { expect, it, onTestFinished, vi } from 'vitest';
import { defineTenants } from '../../cli/commands/tenants.ts';

/** `respond` gets the method, the path and the body in one string. */
async function tenants(words: string, respond: (request: string) => [number, object]) {
  const server = createServer(async (request, response) => {
    const [status, body] = respond(`${request.method} ${request.url} ${await text(request)}`);
    response.writeHead(status).end(JSON.stringify(body));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const log = vi.spyOn(console, 'error').mockImplementation(() => {});
  onTestFinished(() => {
    server.close().closeAllConnections();
    log.mockRestore();
    process.exitCode = undefined;
  });
  const program = new Command();
  defineTenants(program);
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const flags = ['--server', url, '--token', 'secret'];
  await program.parseAsync(['tenants', ...words.split(' '), ...flags], { from: 'user' });
  return { code: process.exitCode, errors: log.mock.calls.join('\n') };
}

const report = (failed: number, incomplete: boolean) => ({
  state: 'done',
  incomplete,
  warnings: [],
  items: [],
  next_cursor: null,
  counts: { total: 1 + failed, waiting: 0, restored: 1, skipped: 0, failed },
});

it.each([
  { failed: 0, incomplete: false, code: 0 },
  { failed: 1, incomplete: false, code: 4 },
  { failed: 0, incomplete: true, code: 4 },
])(
  'restore --all exits with $code if failed is $failed and incomplete is $incomplete',
  async (given) => {
    const { failed, incomplete, code } = given;
    expect(await tenants('restore --all', () => [200, report(failed, incomplete)])).toEqual({
      code,
      errors: expect.stringContaining('Finished: 1 of'),
    });
  },
);

it.each([
  { words: 'restore acme acme/2027-01-01T000000Z.r2.snapshot', warns: true },
  { words: 'restore copy acme/2027-01-01T000000Z.r2.snapshot --replace', warns: true },
  { words: 'restore --all --replace', warns: true },
  { words: 'restore copy acme/2027-01-01T000000Z.r2.snapshot', warns: false },
])('$words warns of API tokens before it sends the request: $warns', async ({ words, warns }) => {
  let before = '';
  const { code } = await tenants(words, () => {
    before = vi.mocked(console.error).mock.calls.join('\n');
    return [200, report(0, false)];
  });
  expect([code, before.includes('API tokens')]).toEqual([0, warns]);
});

it.each([
  { words: 'restore acme acme/2027-01-01T000000Z.r2.snapshot --replace', warns: true },
  { words: 'restore copy acme/2027-01-01T000000Z.r2.snapshot', warns: false },
])('$words warns that it discards the history: $warns', async ({ words, warns }) => {
  const { errors } = await tenants(words, () => [200, report(0, false)]);
  expect(errors.includes('discards its history')).toBe(warns);
});

it.each([
  'restore acme acme/2027-01-01T000000Z.r2.snapshot --replace',
  'undelete acme acme --replace',
])('%s says beforehand that the undeleted data has no history', async (words) => {
  let before = '';
  await tenants(words, () => {
    before ||= vi.mocked(console.error).mock.calls.join('\n');
    return [200, { name: 'acme', state: 'active' }];
  });
  expect(before).toMatch(
    /undoing the restore does not bring the history back|undeleted .* loses its history/,
  );
});

it("the list tells a tenant's own earlier backups from another customer's", async () => {
  const output = vi.spyOn(console, 'log').mockImplementation(() => {});
  onTestFinished(() => output.mockRestore());
  const items = [
    { backup: 'own', owner: 'former', same_origin: true },
    { backup: 'other', owner: 'former' },
  ];
  await tenants('backups acme', () => [200, { items, next_cursor: null }]);
  expect(output.mock.calls.join('\n')).toMatch(/own +same_origin\s+other +former/);
});

it('a dry run exits with 4 if only a later page is incomplete', async () => {
  const { code } = await tenants('restore --all --dry-run --replace', (request) => {
    const isLast = request.includes('"cursor"') && request.includes('"replace":true');
    return [200, { ...report(0, isLast), next_cursor: request.includes('"cursor"') ? null : '32' }];
  });
  expect(code).toBe(4);
});

it.each([
  { checks: ['ok', 'ok'], code: 0, error: '' },
  { checks: ['ok', 'the snapshot is truncated'], code: 4, error: '1 of 2 backups failed' },
  { checks: ['ok', undefined], code: 0, error: '1 of 2 backups were not read in time' },
  { checks: [undefined, undefined], code: 4, error: '2 of 2 backups were not read in time' },
  { checks: [], code: 4, error: 'No backups of acme were found' },
])('backups --check exits with $code after the checks $checks', async ({ checks, code, error }) => {
  const page = { items: checks.map((check) => ({ tenant: 'acme', check })), next_cursor: null };
  const result = await tenants('backups acme --check', (request) => [
    200,
    request.includes('/status') ? { scheduled: true, warnings: [] } : page,
  ]);
  expect(result).toEqual({ code, errors: expect.stringContaining(error) });
});

it("list and get show where the data lives, and get names the settings' revision", async () => {
  const tenant = { name: 'acme', revision: 1, regions: [], member_regions: ['weur', 'enam'] };
  const out = vi.spyOn(console, 'log').mockImplementation(() => {});
  onTestFinished(() => out.mockRestore());
  await tenants('list', () => [200, { items: [tenant], next_cursor: null }]);
  await tenants('get acme', () => [200, tenant]);
  expect(out.mock.calls.join('\n')).toMatch(
    /^acme +- +weur,enam$.*^settings_revision +1$.*^member_regions +weur,enam$/ms,
  );
});

it('backups mentions a round in progress', async () => {
  const response = { items: [], next_cursor: null, schedule: { next_round_at: null } };
  const { errors } = await tenants('backups acme', () => [200, response]);
  expect(errors).toContain('A round of backups is in progress');
});

it.each([
  { failures: [1, 1], code: 0 },
  { failures: [1, 2], code: 4 },
])(
  'backups --now exits with $code if rounds never pause, and the failures are $failures',
  async ({ failures, code }) => {
    const result = await tenants('backups --now', (request) => {
      if (request.includes('/admin/jobs')) {
        const job = { kind: 'backups', failures: failures.shift(), error: 'the bucket is gone' };
        return [200, { items: [job], next_cursor: null }];
      }
      const schedule = { next_round_at: null, request_pending: failures.length > 0 };
      return [200, { items: [], next_cursor: null, schedule }];
    });
    expect(result.code).toBe(code);
  },
);

it('a restore names the command that brings the previous data back', async () => {
  const restored = { group: '_1', revision: 2, replaced: { id: 'acme', was_empty: false } };
  const { errors } = await tenants('restore acme acme/x.snapshot --replace', () => [200, restored]);
  expect(errors).toContain('quorate tenants undelete acme acme --replace');
});

it('backups reports that there are none, and that none are scheduled', async () => {
  const response = { items: [], next_cursor: null, scheduled: false, warnings: [] };
  expect(await tenants('backups', () => [200, response])).toEqual({
    code: 0,
    errors: expect.stringMatching(/No backups were found.*BACKUP_EVERY/s),
  });
});

it('the restore of one tenant exits with 4 if members are missing', async () => {
  const restored = { group: 'a', revision: 2, voters: [1], wanted: [1, 2, 3], detail: 'timeout' };
  expect((await tenants('restore acme acme/a.snapshot', () => [202, restored])).code).toBe(4);
});

it.each([
  { status: 200, code: 0, error: '' },
  { status: 404, code: 4, error: 'copy was not created: compacted' },
])('a clone that continues in the background exits with $code', async ({ status, code, error }) => {
  const result = await tenants('clone acme copy', (request) => {
    const tenant = { name: 'copy', id: 'copy', state: 'active' };
    if (request.startsWith('POST')) return [202, { ...tenant, state: 'creating' }];
    if (request.includes('/jobs'))
      return [200, { items: [{ subject: 'copy', error: 'compacted' }] }];
    if (request.startsWith('PATCH')) return [200, tenant];
    return [status, status === 200 ? tenant : { code: 'tenant-not-found' }];
  });
  expect(result).toEqual({ code, errors: expect.stringContaining(error) });
});

it.each([
  { words: 'clone acme copy', status: 201, error: 'still lacks members' },
  { words: 'empty copy', status: 202, error: 'may still refuse requests' },
  { words: 'undelete copy copy --replace', status: 202, error: 'may still refuse requests' },
])('$words exits with 0 only once the tenant is ready', async ({ words, status, error }) => {
  const replaced = { id: 'old', was_empty: true };
  const tenant = { name: 'copy', id: 'copy', state: 'active', replaced };
  const polls: [number, object][] = [
    [202, tenant],
    [200, { ...tenant, move: { reason: 'size' } }],
    [200, tenant],
  ];
  const ready = await tenants(words, (request) =>
    request === 'PATCH /admin/tenants/copy {}' ? (polls.shift() ?? [500, {}]) : [status, tenant],
  );
  expect([ready.code, polls]).toEqual([0, []]);
  const stuck = await tenants(`${words} --timeout 1s`, (request) => [
    request.startsWith('PATCH') ? 202 : status,
    tenant,
  ]);
  expect(stuck).toEqual({ code: 4, errors: expect.stringContaining(error) });
});

it('update --replicas waits for the replacement of a member, which comes first', async () => {
  const tenant = { name: 'acme', id: 'acme', state: 'active', replicas: ['oc'] };
  const replacing = { ...tenant, move: { reason: 'replacement' } };
  const polls = [replacing, tenant];
  const { code } = await tenants('update acme --replicas oc', (request) =>
    request.endsWith(' {}') ? [200, polls.shift() ?? {}] : [202, replacing],
  );
  expect([code, polls]).toEqual([0, []]);
});

it('reminds the operator of the tenants that were created after --at', async () => {
  const at = '2026-12-21T10:00Z';
  const { errors } = await tenants(`restore --all --at ${at}`, () => [200, report(0, false)]);
  expect(errors).toContain(`those that were created after ${at}`);
  expect(errors.trim().split('\n').at(-1)).toMatch(/^Finished/);
});

it.each([
  { words: 'restore --all', runs: false },
  { words: 'restore --all --run-tasks', runs: true },
])('$words requests that tasks run: $runs', async ({ words, runs }) => {
  let sent = '';
  await tenants(words, (request) => {
    sent = request;
    return [200, report(0, false)];
  });
  expect(/"run_tasks":(\w+)/.exec(sent)?.[1]).toBe(runs ? 'true' : undefined);
});
