/** Plays the tenant's history before a program starts. Each build plays each past once. */
// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
import { sleep } from '../../../src/common/runtime/clock.ts';
import type { Build } from './build.ts';
import { secret } from './credentials.ts';
import { type Http, httpOf } from './http.ts';
import type { Conditions } from './scenario.ts';
import { epochMs, type Saved, Site } from './site.ts';

export interface Past extends Saved {
  readonly id: string;
  /** The ID that an application has saved. */
  readonly savedId: string;
  readonly revision: number;
  /** Two API tokens, or two logins of one user. */
  readonly tokens: readonly string[];
}

export const origin = 'https://app.invalid';
export const largeValue = '7'.repeat(100_000);
export const tenantOf = ({ tenant }: Conditions) => (tenant === 'default' ? 'default' : 'acme');
export const pathOf = ({ tenant }: Conditions) => (tenant === 'default' ? '' : '/t/acme');

/** Writes these keys, in as many transactions as they need. */
export async function putAll(http: Http, values: Record<string, string>): Promise<void> {
  const puts = Object.entries(values).map(([key, value]) => ({ type: 'put', key, value }));
  while (puts.length > 0) await http('POST /v1/txn', { then: puts.splice(0, 128) });
}

const fill = (http: Http) =>
  putAll(http, { k: '0', gone: '0', 'c/a': '1', 'c/b': '2', 'c/c': '3' });

type Play = (http: Http, admin: Http, conditions: Conditions) => Promise<unknown>;

const plays: Record<Conditions['past'], Play> = {
  none: async () => {},
  async restored(http) {
    const snapshot = await http('GET /v1/snapshot');
    await http('PUT /v1/kv/k', '50');
    await http('POST /v1/restore?replace=1', snapshot);
  },
  async 'name-reused'(http, admin, { tenant }) {
    await http('PUT /v1/kv/k', '50');
    await admin(`DELETE ?purge=${tenant === 'implicit'}`);
    if (tenant !== 'default') await admin('PUT ', {});
    await fill(http);
  },
  async undeleted(_, admin) {
    await admin('DELETE ');
    await admin('POST /undelete', { id: 'acme' });
  },
};

async function issueTokens(http: Http, anonymous: Http, hasUsers: boolean): Promise<string[]> {
  const user = { name: 'root', password: 'password' };
  if (hasUsers) {
    await http('POST /v3/auth/user/add', user);
    await http('POST /v3/auth/role/add', { name: 'root' });
    await http('POST /v3/auth/user/grant', { user: 'root', role: 'root' });
    await http('POST /v3/auth/enable', {});
  }
  const issue = async () => {
    await sleep(1_000);
    const issued = hasUsers
      ? anonymous('POST /v3/auth/authenticate', user)
      : http('POST /v1/tokens', { name: 'app', scope: 'write' });
    return (await issued).token;
  };
  return [await issue(), await issue()];
}

async function play(site: Site, conditions: Conditions): Promise<Omit<Past, keyof Saved>> {
  const base = origin + pathOf(conditions);
  const once = httpOf(site.direct, base, () => secret);
  // A router may refuse one request after the name has passed to another group.
  const http: Http = (...call) => once(...call).catch(() => sleep(3_000).then(() => once(...call)));
  const admin = httpOf(
    site.direct,
    `${origin}/admin/tenants/${tenantOf(conditions)}`,
    () => secret,
  );
  if (conditions.tenant === 'created') await admin('PUT ', {});
  await fill(http);
  // A stale router has cached the signing key, so the key must exist before the pasts diverge.
  await httpOf(site.direct, origin, () => secret)('POST /admin/token-keys', {});
  // Stale routers and clients are used during this time.
  if (conditions.past !== 'none') await sleep(120_000);
  await plays[conditions.past](http, admin, conditions);
  const anonymous = httpOf(site.direct, base, () => undefined);
  const tokens = await issueTokens(http, anonymous, conditions.credential === 'logins');
  const { tenant_id: id, revision } = await http('POST /v1/txn', {
    then: [{ type: 'get', key: 'k' }],
  });
  await sleep(15_000);
  return { id, savedId: conditions.past === 'name-reused' ? id : 'acme', revision, tokens };
}

const played = new WeakMap<Build, Record<string, Past>>();

export async function pastOf(build: Build, given: Conditions): Promise<Past> {
  const credential = given.credential === 'logins' ? 'logins' : 'operator';
  const key = [given.settings, given.tenant, given.past, credential].join();
  const known = played.get(build)?.[key];
  if (known) return known;
  const conditions = { ...given, credential } as const;
  const site = new Site(build.members, conditions, {
    atMs: epochMs,
    databases: new Map(),
    regions: new Map(),
  });
  const past = { ...(await site.world.settle(play(site, conditions))), ...site.end('COMMIT') };
  played.set(build, { ...played.get(build), [key]: past });
  return past;
}
