/**
 * These texts are part of the protocol, because released clients, routers or members compare them. Rewording one would
 * break that code, even if today's comparison were changed with it.
 */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { beingCreated, etcdErrors, heldByResponses } from '../../src/common/protocol/errors.ts';
import { cutOffReason } from '../../src/common/protocol/serving-check.ts';
import { noSuchTenantDetail } from '../../src/group/post.ts';
import { simulated } from '../client/simulated.ts';

it('routers compare these details in full', () => {
  expect({ beingCreated, heldByResponses, noSuchTenantDetail }).toEqual({
    beingCreated: 'the tenant is being created; retry the request',
    heldByResponses:
      'recent idempotent responses take up the space; it is free again after 90 seconds',
    noSuchTenantDetail: 'or no tenant has had this ID',
  });
});

it('the bridge compares this reason in full', () => {
  expect(cutOffReason).toBe('the node cannot reach a majority of the nodes');
});

it.each([
  ['Compacted', 'etcdserver: mvcc: required revision has been compacted'],
  [
    'DiskFull',
    'quorate: the disk is full; the node recovers by itself when an operator frees up space',
  ],
  ['MigrationDiverged', "quorate: the source's events do not continue the tenant's history"],
  ['NoLeader', 'etcdserver: no leader'],
  ['OutcomeUnknown', 'etcdserver: request timed out, possibly due to connection lost'],
  ['PermissionDenied', 'etcdserver: permission denied'],
  ['ReplyTooLarge', 'quorate: the response is too large; set a limit and read the range in pages'],
  ['Stopped', 'etcdserver: server stopped'],
  ['Timeout', 'etcdserver: request timed out'],
  [
    'TooManyVisits',
    'quorate: the transaction reads too many keys or too much data; use smaller ranges',
  ],
] as const)('the bridge or the CLI recognizes %s by its message', (name, message) => {
  expect(etcdErrors[name].message).toBe(message);
});

it.each([
  [
    'client/locks/join.ts',
    /'LeaseNotFound',\s+false,\s+'[^']*retired/,
    'node-do/service/writes.ts',
  ],
  ['client/transport/failures.ts', / in the header Authorization: Bearer\b/, 'router/surfaces.ts'],
  [
    'cli/commands/run.ts',
    / already has data; to keep it, send "adopt": true`/,
    'control/tenants/errors.ts',
  ],
  ['cli/commands/run.ts', /`client certificate rejected/, 'router/auth/certificates.ts'],
  [
    'cli/commands/run.ts',
    /`quorate bridge: client certificate rejected/,
    'etcd/node/bridge/listener/connections.ts',
  ],
  [
    'etcd/node/bridge/common/status.ts',
    /\['Client certificate required'/,
    'etcd/node/bridge/listener/refusals.ts',
  ],
  [
    'etcd/node/bridge/common/status.ts',
    /'grpc: error unmarshalling request'/,
    'etcd/worker/format.ts',
  ],
  ['problemOfCheck', /`\[-\]\$\{name\} failed: \$\{reason\}/, 'router/health.ts'],
  ['setupAdvice', /returned an invalid reply/, 'group/call-encoding.ts'],
  ['obstacleOf', /`jurisdiction: .*`regions: /s, 'control/tenants/change.ts'],
  ['obstacleOf', /`regions: .*`jurisdiction: .*'jurisdiction: /s, 'control/tenants/create.ts'],
  ['obstacleOf', /`replicas: .*`local_reads: /s, 'common/settings/tenant-settings.ts'],
  ['obstacleOf', /'replicas: /, 'control/tenants/errors.ts'],
  ['wasReopened', /detail: JSON\.stringify\(detail\)/, 'kv/commands/audit.ts'],
  [
    'growsRegistry',
    /text = JSON\.stringify\(detail, \(field, value\) => \{[^}]+\}\);/,
    'control/registry.ts',
  ],
])('%s relies on %s in %s', (_reader, text, writer) => {
  expect(readFileSync(/^(cli|etcd)\//.test(writer) ? writer : `src/${writer}`, 'utf8')).toMatch(
    text,
  );
});

it.each(['snapshot/receiver.ts', 'storage/loader.ts', 'storage/bytes.ts'])(
  'isInvalidData relies on the prefix of the errors in %s',
  (file) => {
    const prefixes = readFileSync(`src/kv/${file}`, 'utf8').match(
      /(?<=new \w*Error\(\s*['`]).{4}/g,
    );
    expect(new Set(prefixes)).toEqual(new Set(['kv: ']));
  },
);

it('growsRegistry and wasReopened search the audit logs for these fields', () =>
  simulated(async ({ api, fleet }) => {
    Object.assign(fleet.vars, { OPEN_TENANTS: 'true' });
    await api('PUT', '/t/acme/v1/kv/a', {});
    await api('PUT', '/admin/tenants/acme', { adopt: true });
    await api('DELETE', '/admin/tenants/acme');
    await api('POST', '/admin/tenants/acme/undelete', { id: 'acme' });
    const log = async (path: string) => JSON.stringify(await api('GET', path));
    expect(await log('/admin/audit')).toMatch(/"tenant-create".*"adopt":true/);
    expect(await log('/t/acme/v1/audit')).toMatch(/"settings-apply".*"state":"deleted"/);
  }));
