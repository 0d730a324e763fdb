/** Tests the report of a deep check for a healthy service and for faulty ones. */
import { afterEach, describe, expect, it, vi } from 'vitest';
import { Load } from '../../cli/commands/deep/load.ts';
import { reportOf } from '../../cli/commands/deep/report.ts';
import { fakeService, lost, problem, type Responder, type SentRequest } from '../client/fake.ts';
import { waits } from '../support/waits.ts';

interface Version {
  readonly key: string;
  readonly value: string;
  readonly mod_revision: number;
  readonly create_revision: number;
  readonly version: number;
  readonly lease: null;
}

/**
 * This is more writes than there are clients, so at least one of them completed before a read
 * began.
 */
const staleVersions = 10;

/** A store with all versions of its keys. A test injects a fault by replacing a method. */
class Store {
  revision = 1;
  faults = 0;
  private readonly versions = new Map<string, Version[]>();

  readonly serve: Responder = (sent) => {
    const path = sent.path.replace(/\?.*/, '');
    if (path === '/v1/txn') return this.txn(sent);
    const key = path.replace('/v1/kv/', '');
    if (sent.method === 'PUT') return this.put(key, sent.body);
    const found = this.read(this.versionsOf(key));
    return found ? Response.json(found) : problem(404, 'key-not-found')(sent);
  };

  put(key: string, value: string): Response | Promise<Response> {
    return Response.json({ revision: this.write(key, value), created: false });
  }

  read(versions: readonly Version[]): Version | undefined {
    return versions.at(-1);
  }

  write(key: string, value: string): number {
    this.revision += 1;
    const mod_revision = this.revision;
    this.keep({ key, value, mod_revision, create_revision: 2, version: 1, lease: null });
    return this.revision;
  }

  keep(version: Version): void {
    this.versionsOf(version.key).push(version);
  }

  versionsOf(key: string): Version[] {
    const versions = this.versions.get(key) ?? [];
    this.versions.set(key, versions);
    return versions;
  }

  private txn({ body }: SentRequest): Response {
    const { compare, then } = JSON.parse(body);
    const [{ key, value: expected }] = compare;
    const item = this.versionsOf(key).at(-1) ?? null;
    const succeeded = (item?.mod_revision ?? 0) === expected;
    if (succeeded) this.write(key, then[0].value);
    const results = [succeeded ? { type: 'put' } : { type: 'get', item }];
    return Response.json({ succeeded, revision: this.revision, results });
  }
}

/** Runs the load until `isEnough` returns true, and returns the report. */
async function reportOn(store: Store, isEnough: () => boolean) {
  const { db } = fakeService([store.serve], { breaker: false });
  const load = new Load(db, { prefix: 'p/', lease: '1', everyMs: 1, untilMs: Infinity });
  await vi.waitFor(() => expect(isEnough()).toBe(true), { timeout: waits.recovery, interval: 5 });
  const found = {
    operations: await load.finish(),
    codes: load.codes,
    isLeaseKept: true,
    leaders: { moves: [], tenures: [], notes: [] },
    rows: 'nobody counts',
    status: null,
  };
  return reportOf(found, { errors: 0, version: null });
}

afterEach(() => vi.restoreAllMocks());

describe('a deep check', () => {
  it('passes for a healthy service', async () => {
    const store = new Store();
    const report = await reportOn(store, () => store.revision > 100);
    expect(report).toMatchObject({ ok: true, linearizable: true, errors: 0, unknown: 0 });
  });

  it('detects a single stale read', async () => {
    const store = new Store();
    vi.spyOn(store, 'read').mockImplementation((versions) => {
      if (store.faults > 0 || versions.length <= staleVersions) return versions.at(-1);
      store.faults += 1;
      return versions.at(-staleVersions);
    });
    const report = await reportOn(store, () => store.faults > 0);
    expect(report).toMatchObject({ ok: false, linearizable: false });
    expect(report.contradiction).toContain('get p/register/');
  });

  it('detects acknowledged writes that were lost', async () => {
    const store = new Store();
    vi.spyOn(store, 'keep').mockImplementation((version) => {
      if (version.mod_revision > 50) store.faults += 1;
      else store.versionsOf(version.key).push(version);
    });
    const report = await reportOn(store, () => store.faults > 0);
    expect(report).toMatchObject({ ok: false, linearizable: false });
  });

  it('counts a write without a response as unknown, not as a failure or a success', async () => {
    const store = new Store();
    vi.spyOn(store, 'put').mockImplementation((key, value) => {
      store.faults += 1;
      // Every second write takes effect.
      if (store.faults % 2 === 0) store.write(key, value);
      return lost(undefined as never);
    });
    const report = await reportOn(store, () => store.faults > 20);
    expect(report).toMatchObject({ ok: true, linearizable: true, errors: 0 });
    expect(report.unknown).toBe(store.faults);
    expect(report.codes).toEqual({ unreachable: store.faults });
  });
});
