/** Whole migrations without a network: one state machine plays etcd, and another one the tenant. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { QuorateError } from '../../client/index.ts';
import * as actions from '../../etcd/node/migrate/actions.ts';
import { abortMigration, openUnverified } from '../../etcd/node/migrate/ending.ts';
import { refusal, unavailable } from '../../etcd/node/migrate/errors.ts';
import { reasonIn } from '../../etcd/node/migrate/etcd-source.ts';
import { Migration, type Status } from '../../etcd/node/migrate/migration.ts';
import { proxyFor } from '../../etcd/node/migrate/proxy.ts';
import { type Snapshot, type Source, SourceCompacted } from '../../etcd/node/migrate/source.ts';
import { findV2Keys } from '../../etcd/node/migrate/source-http.ts';
import { type Request, type Target, Tenant } from '../../etcd/node/migrate/target.ts';
import {
  MigrationRequestSchema,
  type MigrationState,
  MigrationStateSchema,
  Migration_Phase as Phase,
} from '../../src/common/gen/migration_pb.js';
import { EventSchema } from '../../src/common/gen/mvcc_pb.js';
import { etcdErrors } from '../../src/common/protocol/errors.ts';
import { endOf } from '../../src/kv/common/position.ts';
import { drain } from '../../src/kv/reads/range.ts';
import { keyValue } from '../../src/kv/state/reply.ts';
import { migrationState } from '../../src/node-do/service/migration.ts';
import { problemOf } from '../../src/router/routing/problems.ts';
import { Model } from '../kv/model.ts';
import { anyStepOrCompaction, runStep } from '../kv/steps.ts';
import {
  bytes,
  compact,
  del,
  grant,
  Machine,
  MemberMachine,
  put,
  revoke,
  set,
  zero,
} from '../kv/support.ts';
import { tenantChange } from '../kv/tenant/support.ts';
import { scaled } from '../support/settings.ts';
import { storedVersions } from '../support/stored-versions.ts';

class FakeEtcd extends Machine implements Source {
  readonly name = 'http://etcd:2379';
  clusterId = 7n;
  users: Snapshot['users'] = [];
  authRevision = 1;
  snapshots = 0;

  async head() {
    return { clusterId: this.clusterId, revision: BigInt(this.machine.revision) };
  }

  async compactedAbove(revision: bigint) {
    const { compactRevision } = this.machine;
    return compactRevision > revision ? BigInt(compactRevision) : null;
  }

  async snapshot(): Promise<Snapshot> {
    this.snapshots += 1;
    const { revision, compactRevision } = this.machine;
    const rows = storedVersions(this.sql).map((version) => ({
      revision: BigInt(version.rev),
      sub: BigInt(version.sub),
      isTombstone: !version.value,
      kv: keyValue(version, version.value ?? undefined),
      bytes: 1,
    }));
    return {
      revision,
      compactRevision,
      historyBytes: rows.length,
      close: async () => {},
      users: this.users,
      roles: [],
      authEnabled: false,
      authRevision: this.authRevision,
      leases: this.machine.leasePage(null, 100),
      *rows() {
        yield* rows;
      },
    };
  }

  async watch(from: bigint, withPrevious: boolean) {
    let after = endOf(Number(from) - 1);
    const take = async (waitMs: number) => {
      if (after.rev === this.machine.revision) await sleep(waitMs);
      const { machine } = this;
      if (after.rev + 1 < machine.compactRevision) throw new SourceCompacted();
      const events = [];
      while (after.rev < machine.revision || after.sub < endOf(0).sub) {
        const page = machine.changes(after, machine.revision, 1e9);
        for (const version of page.changes)
          events.push(fromBinary(EventSchema, machine.event(version, withPrevious)));
        after = page.end;
      }
      return events;
    };
    return { take, close: () => {} };
  }

  async keys(key: Uint8Array, revision: bigint, limit: number) {
    return this.range({ key, rangeEnd: zero, revision, limit: BigInt(limit) });
  }

  async leaseIds() {
    return this.machine.leasePage(null, 100).map(({ id }) => id);
  }

  async grantedTtl(id: bigint) {
    return BigInt(this.machine.lease(id)?.ttl ?? 0);
  }

  async hasUsersOrRoles() {
    return this.users.length > 0;
  }

  async v2Keys() {
    return false;
  }

  async authStatus() {
    return { enabled: false, authRevision: BigInt(this.authRevision) };
  }
}

class Killed extends Error {}

/** Applies every step twice, as if its response had been lost. */
class FakeTenant extends MemberMachine implements Target {
  readonly name = 'copy';
  readonly hasCredentials = true;
  /** The command is killed after this many more steps. */
  stepsLeft = Number.POSITIVE_INFINITY;
  /** Runs once, just before the step that opens the tenant. */
  beforeFinish: (() => Promise<unknown>) | null = null;

  async clusterId() {
    return 99n;
  }

  async send(init: Request): Promise<MigrationState> {
    const { request } = create(MigrationRequestSchema, { request: init });
    let result =
      request.case === 'query' ? drain(migrationState(this.machine, request.value)) : null;
    if (request.case === 'step') {
      if (this.stepsLeft-- <= 0) throw new Killed();
      const { step } = request.value;
      const { beforeFinish } = this;
      if (step.case === 'finish' && beforeFinish) {
        this.beforeFinish = null;
        await beforeFinish();
      }
      if (step.case === 'auth') step.value.tokenSecret = new Uint8Array(32);
      const command = tenantChange({ case: 'migrate', value: request.value });
      this.apply(command);
      const [again] = this.apply(command);
      if (again?.ok && again.response.case === 'tenant')
        return again.response.value.result.value as MigrationState;
      if (again && !again.ok) result = again;
    }
    if (result?.ok) return result.response;
    const error = result?.error ?? 'NotCapable';
    throw new QuorateError({ code: problemOf(error), message: etcdErrors[error].message });
  }
}

function open(etcd: FakeEtcd, tenant: FakeTenant, onStatus = (_: Status) => {}) {
  const options = { onStatus, onNote: () => {}, mayRetry: () => false, tickMs: 1, quietMs: 0 };
  return Migration.open(etcd, tenant, options);
}

/** Follows until there is no lag, and is then killed. */
async function follow(etcd: FakeEtcd, tenant: FakeTenant): Promise<void> {
  const killWithoutLag = (status: Status) => {
    if (status.phase === 'following' && status.lag === 0) throw new Killed();
  };
  const following = open(etcd, tenant, killWithoutLag).then((migration) => migration.follow());
  await expect(following).rejects.toBeInstanceOf(Killed);
}

/** `meanwhile` runs when the comparison begins. */
async function finish(etcd: FakeEtcd, tenant: FakeTenant, meanwhile = () => {}) {
  const migration = await open(etcd, tenant, ({ phase }) => phase === 'comparing' && meanwhile());
  return migration.finish();
}

function stateOf(store: Machine) {
  const { machine } = store;
  const leases = machine.leasePage(null, 100).map(({ id, ttl }) => [id, ttl, store.leaseKeys(id)]);
  const { count } = store.range({ key: zero, rangeEnd: zero, countOnly: true });
  const history = drain(machine.historyHash(machine.revision));
  return { leases, count, history: history.ok && history.response.digest };
}

async function followed(...commands: Uint8Array[]): Promise<[FakeEtcd, FakeTenant]> {
  const [etcd, tenant] = [new FakeEtcd(), new FakeTenant()];
  etcd.apply(...commands);
  await follow(etcd, tenant);
  return [etcd, tenant];
}

it('the tenant gets the history of etcd, however often the command is killed and etcd compacts', {
  tags: ['long', 'scaled'],
}, async () => {
  const round = fc.record({
    steps: fc.array(
      anyStepOrCompaction.filter((step) => step.case !== 'recover'),
      { maxLength: 15, size: 'max' },
    ),
    killedAfter: fc.nat({ max: 8 }),
  });
  const property = fc.property(fc.array(round, { minLength: 1, maxLength: 4 }), async (rounds) => {
    const [etcd, tenant, model] = [new FakeEtcd(), new FakeTenant(), new Model()];
    for (const { steps, killedAfter } of rounds) {
      for (const step of steps) runStep(step, etcd, model);
      if (killedAfter % 2 === 0) etcd.compactAll();
      tenant.stepsLeft = killedAfter;
      await follow(etcd, tenant);
      tenant.reopen();
    }
    tenant.stepsLeft = Number.POSITIVE_INFINITY;
    expect(await finish(etcd, tenant)).toMatchObject({ outcome: 'finished' });
    expect(stateOf(tenant)).toEqual(stateOf(etcd));
    for (const one of [etcd, tenant]) one.compactAll();
    expect(stateOf(tenant)).toEqual(stateOf(etcd));
    expect(tenant.error(set('a'))).toBe('ok');
  });
  await fc.assert(property, { numRuns: scaled(60) });
});

it('large revisions arrive in parts, and keys whose deletion was compacted disappear', {
  tags: 'long',
}, async () => {
  const keys = Array.from({ length: 110 }, (_, n) => `a${n}`.padEnd(10_000));
  const [etcd, tenant] = await followed(...keys.map((key) => set(key)), set('b'), set('c'));
  etcd.apply(del({ key: bytes('a'), rangeEnd: bytes('b') }), set('large', 'x'.repeat(1_200_000)));
  await follow(etcd, tenant);
  expect([stateOf(tenant), etcd.snapshots]).toEqual([stateOf(etcd), 1]);

  etcd.apply(del({ key: bytes('b') }), set('d'), set('d'));
  etcd.apply(compact(etcd.machine.revision));
  etcd.compactAll();
  await follow(etcd, tenant);
  expect([stateOf(tenant), etcd.snapshots]).toEqual([stateOf(etcd), 2]);
});

describe('--finish', () => {
  it('leaves the tenant read-only while etcd is written to', async () => {
    const [etcd, tenant] = await followed(set('a'));
    const result = await finish(etcd, tenant, () => etcd.apply(set('late')));
    expect(result).toEqual({ outcome: 'still-changing', revision: 3, key: '"late"' });
    expect(tenant.error(set('b'))).toBe('TenantMigrating');
  });

  it('tolerates leases that expire during the comparison', async () => {
    const [etcd, tenant] = await followed(grant(1n), put({ key: bytes('a'), lease: 1n }));
    const result = await finish(etcd, tenant, () => etcd.apply(revoke(1n), grant(2n)));
    expect(result).toMatchObject({ outcome: 'finished', revision: 3 });
    expect(stateOf(tenant)).toEqual(stateOf(etcd));
  });

  it('lists the keys that differ, and leaves the tenant read-only', async () => {
    const same = Array.from({ length: 100 }, (_, n) => set(`a${n}`));
    const [, tenant] = await followed(...same, set('b', '1'), set('c'), set('e'), set('f'));
    const etcd = new FakeEtcd();
    etcd.apply(...same, set('b', '2'), set('d'), set('f'), set('e'));
    expect(await finish(etcd, tenant)).toMatchObject({
      outcome: 'different',
      examples: [
        '"b" has a different value',
        '"c" exists only in the tenant',
        '"d" is missing in the tenant',
        '"e" has mod_revision 105 in etcd, but 104 in the tenant',
        '"f" has mod_revision 104 in etcd, but 105 in the tenant',
      ],
    });
    expect(tenant.error(set('b'))).toBe('TenantMigrating');
  });

  it.each([
    [1, 'old', 1],
    [2, 'new', 2],
  ])(
    'takes a second snapshot only if users have changed (auth revision %i)',
    async (authRevision, passwordHash, snapshots) => {
      const [etcd, tenant] = [new FakeEtcd(), new FakeTenant()];
      etcd.users = [{ name: 'ann', passwordHash: 'old', roles: [] }];
      await follow(etcd, tenant);
      Object.assign(etcd, { authRevision, users: [{ name: 'ann', passwordHash, roles: [] }] });
      await finish(etcd, tenant);
      expect([tenant.machine.auth.user('ann')?.password, etcd.snapshots]).toEqual([
        passwordHash,
        snapshots,
      ]);
    },
  );

  it('makes a command that is still following exit', async () => {
    const [etcd, tenant] = await followed(set('a'));
    const following = (await open(etcd, tenant)).follow();
    etcd.apply(set('b'));
    expect(await finish(etcd, tenant)).toMatchObject({ outcome: 'finished', keys: 2 });
    expect(await following).toBe('finished');
  });

  it.each([
    ['keys', [set('a'), set('b')]],
    ['only a lease', [grant(1n)]],
  ])('fails if --abort has just emptied a copy with %s', async (_, commands) => {
    const [etcd, tenant] = await followed(...commands);
    tenant.beforeFinish = () => abortMigration(tenant, async () => 'kept');
    await expect(finish(etcd, tenant)).rejects.toThrow('was aborted by another command');
  });

  it('reports an unknown outcome if the server does not report how the migration ended', async () => {
    const [etcd, tenant] = await followed(set('a'));
    const send = tenant.send.bind(tenant);
    tenant.send = async (request) => ({ ...(await send(request)), ending: 0 });
    await expect(finish(etcd, tenant)).rejects.toMatchObject({ outcome: 'unknown' });
  });
});

describe('a command that waits for etcd', () => {
  const report = { note: () => {}, result: () => {}, failure: () => {} };
  const runOf = (source: FakeEtcd, tenant: FakeTenant) => {
    let retries = 3;
    const mayRetry = () => retries-- > 0;
    const options = { onStatus: () => {}, onNote: () => {}, mayRetry, tickMs: 1, quietMs: 0 };
    return { source, tenant, options, report } as never;
  };

  it('does not replace the copy once another command has opened it', async () => {
    const [etcd, tenant] = await followed(set('a', '1'));
    const replace = vi.fn();
    vi.spyOn(etcd, 'hasUsersOrRoles').mockImplementationOnce(async () => {
      await openUnverified(tenant, 0n);
      return false;
    });
    const run = runOf(etcd, Object.assign(tenant, { replace }));
    const code = await actions.follow(run, 'migrating', true).catch(() => 'failed');
    expect([code, replace.mock.calls]).toEqual([0, []]);
  });

  it.each(['hasUsersOrRoles', 'compactedAbove'] as const)(
    'exits after an abort although etcd stays down (from %s on)',
    async (call) => {
      const [etcd, tenant] = await followed(set('a'));
      const down = () => Promise.reject(unavailable('etcd is down'));
      vi.spyOn(etcd, call).mockImplementation(async () => {
        vi.spyOn(etcd, call).mockImplementation(down);
        vi.spyOn(etcd, 'head').mockImplementation(down);
        await abortMigration(tenant, async () => 'kept');
        return down();
      });
      expect(await actions.follow(runOf(etcd, tenant), 'migrating', false)).toBe(1);
    },
  );

  it('does not start a new migration for --finish', async () => {
    const [etcd, tenant] = [new FakeEtcd(), new FakeTenant()];
    await expect(actions.cutOver(runOf(etcd, tenant))).rejects.toThrow('was aborted');
    expect(tenant.error(set('a'))).toBe('ok');
  });

  it.each([
    ['lost', { code: 'unreachable', message: '', retryable: true, outcome: 'unknown' }],
    ['a conflict', { code: 'precondition-failed', message: '' }],
  ] as const)(
    'reports an unknown outcome if the last response is %s, and Quorate then stays down',
    async (_, problem) => {
      const [etcd, tenant] = await followed(set('a'));
      tenant.beforeFinish = () => {
        const down = new QuorateError({ code: 'unreachable', message: '', retryable: true });
        tenant.send = () => Promise.reject(down);
        return Promise.reject(new QuorateError(problem));
      };
      await expect(actions.cutOver(runOf(etcd, tenant))).rejects.toMatchObject({
        outcome: 'unknown',
      });
    },
  );
});

describe('--finish --force', () => {
  it('changes nothing if etcd responds, even with an error', async () => {
    const [etcd, tenant] = await followed(set('a'));
    vi.spyOn(etcd, 'hasUsersOrRoles').mockRejectedValue(refusal('denied', 'source-refused'));
    const report = { note: () => {}, result: () => {} };
    await expect(
      actions.forceOpen(tenant as never, etcd as never, 0, report as never),
    ).rejects.toThrow('responds, so nothing was changed');
    expect(tenant.error(set('b'))).toBe('TenantMigrating');
  });

  it.each([0n, 1000n])(
    'opens the copy without etcd, and raises its revision by %i',
    async (bump) => {
      const [, tenant] = await followed(set('a', '1'));
      const revision = 2 + Number(bump);
      expect(await openUnverified(tenant, bump)).toMatchObject({ copiedRevision: 2, revision });
      expect(tenant.error(set('b', '2'))).toBe('ok');
      tenant.reopen();
      expect([tenant.contents(), tenant.machine.revision]).toEqual([['a=1', 'b=2'], revision + 1]);
    },
  );

  it('creates the leases that were not copied yet, so that their keys can expire', async () => {
    const [, tenant] = await followed(grant(5n), put({ key: bytes('lock'), lease: 5n }));
    const step = { case: 'leases', value: { leases: [{ id: 5n, ttl: 0n }] } } as const;
    await tenant.send({ case: 'step', value: { clusterId: 7n, step: step as never } });
    expect(await openUnverified(tenant, 0n)).toMatchObject({ orphanedLeases: 1 });
    tenant.apply(revoke(5n));
    expect(tenant.contents()).toEqual([]);
  });

  it('refuses a copy whose snapshot is incomplete', async () => {
    const tenant = new FakeTenant();
    await open(new FakeEtcd(), tenant);
    await expect(openUnverified(tenant, 0n)).rejects.toThrow('only part of a snapshot');
    expect(tenant.error(set('a'))).toBe('TenantMigrating');
  });
});

it('a command that follows learns that the migration was aborted', async () => {
  const [etcd, tenant] = await followed(set('a'));
  const migration = await open(etcd, tenant);
  await abortMigration(tenant, async () => 'kept');
  expect(await migration.follow()).toBe('aborted');
});

it('warns of users whose passwords will not work, and finishes only if that is accepted', async () => {
  const [etcd, notes] = [new FakeEtcd(), [] as string[]];
  etcd.users = [{ name: 'ann', passwordHash: `$2a$31$${'a'.repeat(53)}`, roles: [] }];
  const options = { onStatus: () => {}, mayRetry: () => false, tickMs: 1, quietMs: 0 };
  const onNote = (note: string) => void notes.push(note);
  const tenant = new FakeTenant();
  const finishWith = async (acceptsLoss: boolean) =>
    (await Migration.open(etcd, tenant, { ...options, onNote, acceptsLoss })).finish();
  expect(await finishWith(false)).toMatchObject({ outcome: 'locked-out', users: ['ann'] });
  expect(notes).toContainEqual(expect.stringMatching(/need a new password.*: ann$/));
  expect(tenant.error(set('a'))).toBe('TenantMigrating');
  expect(await finishWith(true)).toMatchObject({ outcome: 'finished' });
});

it.each([
  ['localhost', '', false],
  ['127.0.0.2', '', false],
  ['[::1]', '', false],
  ['etcd.test', '', true],
  ['etcd.test', '*', false],
  ['etcd.test', 'a.test, ETCD.test', false],
  ['a.etcd.test', '.etcd.test', false],
  ['a.etcd.test', '*.etcd.test', false],
  ['myetcd.test', 'etcd.test,', true],
  ['etcd.test', 'etcd.test:2379', false],
  ['etcd.test', 'etcd.test:80', true],
  ['192.0.2.9', '192.0.2.0/24', false],
  ['192.0.2.9', '192.0.2.0/29,192.0.2.0/99', true],
  ['[2001:db8::9]', '2001:db8::/32', false],
  ['[2001:db8::9]', '2001:db8:0::9', false],
  ['[2001:db8::9]', '[2001:db8::9]:2379', false],
])('%s with NO_PROXY=%s uses the proxy: %s', (host, list, isProxied) => {
  for (const name of ['NO_PROXY', 'no_proxy']) {
    const env = { https_proxy: 'http://proxy.test:3128', [name]: list };
    expect(proxyFor(new URL(`http://${host}:2379`), env) !== null).toBe(isProxied);
  }
});

it('finds v2 keys through a proxy that only tunnels', async () => {
  const etcd = createServer((_, response) => response.end('{"node":{"dir":true,"nodes":[{}]}}'));
  await using proxy = createServer((_, response) => response.writeHead(404).end());
  proxy.on('connect', (_, socket) => {
    socket.write('HTTP/1.1 200 OK\r\n\r\n');
    etcd.emit('connection', socket);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  vi.stubEnv('grpc_proxy', `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`);
  for (const name of ['no_grpc_proxy', 'no_proxy', 'NO_PROXY']) vi.stubEnv(name, '');
  onTestFinished(() => void vi.unstubAllEnvs());
  const endpoint = new URL('http://etcd.test:2379');
  const options = { endpoints: [endpoint], user: null, skipsVerification: false };
  expect(await findV2Keys(endpoint, options)).toBe(true);
});

describe("Quorate's errors", () => {
  let requests: string[];

  /**
   * Returns a tenant whose server sends these responses in order. Requests are retried until the
   * responses are used up.
   */
  async function tenantWith(...responses: (readonly [status: number, body: object])[]) {
    requests = [];
    const server = createServer(({ method, url }, response) => {
      requests.push(`${method} ${url}`);
      const [status, body] = responses.shift() ?? [500, {}];
      const isBinary = body instanceof Uint8Array;
      const type = isBinary ? 'application/octet-stream' : 'application/json';
      response.writeHead(status, { 'content-type': type, connection: 'close' });
      response.end(isBinary ? body : JSON.stringify(body));
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void server.close());
    const login = { server: `http://127.0.0.1:${(server.address() as AddressInfo).port}` };
    return new Tenant(login, { name: 'root', password: 'x' }, () => responses.length > 0);
  }
  const problem = (status: number, code: string, outcome = 'not-applied') =>
    [status, { code, detail: 'etcdserver: no', retryable: status === 503, outcome }] as const;

  it('are attributed to Quorate, not to etcd', async () => {
    const tenant = await tenantWith(problem(403, 'permission-denied'));
    await expect(tenant.status()).rejects.toThrow('Quorate (tenant default): permission-denied');
  });

  it('keep an unknown outcome if a later attempt fails', { tags: 'long' }, async () => {
    const tenant = await tenantWith(
      problem(504, 'commit-timeout', 'unknown'),
      problem(503, 'no-leader'),
    );
    await expect(tenant.send({ case: 'step', value: {} })).rejects.toMatchObject({
      outcome: 'unknown',
    });
  });

  const inPhase = (phase: Phase) => {
    const state = create(MigrationStateSchema, { migration: { phase } });
    return [200, toBinary(MigrationStateSchema, state)] as const;
  };

  it('never cause --abort to purge a new tenant of the same name', { tags: 'long' }, async () => {
    const record = [200, { id: 'copy' }] as const;
    const lost = problem(504, 'commit-timeout', 'unknown');
    const gone = problem(404, 'tenant-not-found');
    const tenant = await tenantWith(record, inPhase(Phase.ABORTING), lost, gone);
    expect(await tenant.purge()).toBe('deleted');
    const deletion = 'DELETE /admin/tenants/default?purge=1&id=copy';
    expect(requests.slice(2)).toEqual([deletion, deletion]);

    const late = await tenantWith(problem(503, 'no-leader'), record, inPhase(Phase.FOLLOWING));
    await expect(late.purge()).rejects.toThrow('was aborted by another command');
    expect(requests.join()).not.toContain('DELETE');
  });

  it('are retried if a login fails temporarily', { tags: 'long' }, async () => {
    const refused = problem(401, 'unauthenticated');
    const tenant = await tenantWith(refused, [503, {}], refused, [200, { token: 't' }], [200, {}]);
    expect(await tenant.status()).toBe('other');
  });
});

it('does not rely on a client certificate for access to a tenant with auth', () => {
  const login = { server: 'http://kv.example', cert: 'root.pem', key: 'root.key' };
  expect(new Tenant(login, null, () => false).hasCredentials).toBe(false);
  expect(new Tenant({ ...login, token: 't' }, null, () => false).hasCredentials).toBe(true);
});

it('refuses to migrate a tenant into itself, and leaves it open', async () => {
  const [etcd, tenant] = [new FakeEtcd(), new FakeTenant()];
  etcd.clusterId = await tenant.clusterId();
  await expect(open(etcd, tenant)).rejects.toThrow('is the tenant copy itself');
  expect((await tenant.send({ case: 'query', value: {} })).migration).toBeUndefined();
});

it.each([
  ['Failed to connect (2026-12-26T06:41:55.481Z)', 'Failed to connect'],
  [
    'Error: connect ECONNREFUSED 127.0.0.1:1. Resolution note: ',
    'connect ECONNREFUSED 127.0.0.1:1',
  ],
  [
    '80EC0C8EF07F0000:error:0A000412:SSL routines:ssl3_read_bytes:sslv3 alert bad certificate:../deps/rec_layer_s3.c:1601:SSL alert number 42\n (2026-12-26T06:41:48.091Z)',
    'sslv3 alert bad certificate',
  ],
])('reports only the reason for a failed connection: %j', (error, reason) => {
  expect(reasonIn(`No connection established. Last error: ${error}`)).toBe(reason);
});

describe('a resumed migration refuses', () => {
  it('another cluster', async () => {
    const [etcd, tenant] = await followed(set('a'));
    etcd.clusterId = 8n;
    await expect(open(etcd, tenant)).rejects.toThrow(
      /copy of etcd cluster 7 .* belongs to cluster 8/,
    );
  });

  it.each([
    [[], 'the tenant is at revision 2, but etcd only at 1'],
    [[set('b'), set('c')], 'at revision 2, "a" exists only in the tenant'],
  ])('a cluster that was recreated with the same ID', async (commands, evidence) => {
    const [, tenant] = await followed(set('a'));
    const etcd = new FakeEtcd();
    etcd.apply(...commands);
    await expect((await open(etcd, tenant)).follow()).rejects.toThrow(evidence);
  });
});

it('a tenant with data is neither migrated into nor aborted', async () => {
  const tenant = new FakeTenant();
  tenant.apply(set('mine'));
  await expect(open(new FakeEtcd(), tenant)).rejects.toThrow('migrate into a new tenant');
  await expect(abortMigration(tenant, () => expect.unreachable())).rejects.toThrow(
    'not an unfinished copy',
  );
  expect(tenant.contents()).toEqual(['mine=']);
});

it('--abort empties a tenant that cannot be deleted, even after an interruption', async () => {
  const [etcd, tenant] = await followed(grant(1n), put({ key: bytes('a'), lease: 1n }), set('b'));
  tenant.stepsLeft = 2;
  await expect(abortMigration(tenant, async () => 'kept')).rejects.toBeInstanceOf(Killed);
  tenant.stepsLeft = Number.POSITIVE_INFINITY;
  await expect(open(etcd, tenant)).rejects.toThrow('complete that with --abort');
  expect(await abortMigration(tenant, async () => 'kept')).toBe('emptied');
  tenant.compactAll();
  expect([tenant.positions(), stateOf(tenant).leases, tenant.error(set('c'))]).toEqual([
    [],
    [],
    'ok',
  ]);
});
