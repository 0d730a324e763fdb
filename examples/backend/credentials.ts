/**
 * API keys and sessions. Both have the form `TENANT.SECRET`, so a request names the tenant that can check
 * it. Only their hashes are stored, and a key's hash also serves as its ID.
 */
import { sha256 } from 'hono/utils/crypto';
import { type Client, QuorateError } from 'quorate/client';
import { openTenant, type QuorateEnv } from 'quorate/worker';
import * as v from 'valibot';

interface Customer {
  readonly tenant: string;
  readonly db: Client;
}

export interface Caller extends Customer {
  readonly keyId: string;
  readonly name: string;
}

const ApiKey = v.object({ name: v.string() });
const sessionTtl = '30m';

/** The name may come from a request. `openTenant` creates no tenant for an unknown one. */
export function openCustomer(env: QuorateEnv, tenant: string): Customer {
  return { tenant, db: openTenant(env, tenant, { timeout: '10s' }) };
}

export async function createKey({ tenant, db }: Customer, name: string) {
  const key = `${tenant}.${crypto.randomUUID()}`;
  const id = await sha256(key);
  await db.put(`keys/${id}`, { name }, { schema: ApiKey });
  return { id, key };
}

/** A session refers to the key that started it, so revoking a key also ends its sessions. */
export async function createSession({ tenant, db, keyId }: Caller): Promise<string> {
  const session = `${tenant}.${crypto.randomUUID()}`;
  await db.put(`sessions/${await sha256(session)}`, keyId, { ttl: sessionTtl });
  return session;
}

/** Unlike `put`, `touch` cannot bring back a session that has just ended. */
export async function extendSession({ db }: Customer, session: string): Promise<void> {
  await db.touch(`sessions/${await sha256(session)}`, { ttl: sessionTtl });
}

export async function endSession({ db }: Customer, session: string): Promise<void> {
  await db.delete(`sessions/${await sha256(session)}`);
}

/** The reads are linearizable: once a revocation has returned, no request anywhere finds the key. */
export async function authenticate(
  env: QuorateEnv,
  kind: 'key' | 'session',
  credential: string,
): Promise<Caller | null> {
  const [tenant = ''] = credential.split('.');
  if (!tenant.startsWith('customer-')) return null;
  const { db } = openCustomer(env, tenant);
  const hash = await sha256(credential);
  try {
    const keyId = kind === 'key' ? hash : (await db.get(`sessions/${hash}`))?.text();
    if (!keyId) return null;
    const key = await db.get(`keys/${keyId}`, { schema: ApiKey });
    return key && { tenant, db, keyId, name: key.value.name };
  } catch (error) {
    if (error instanceof QuorateError && error.code === 'tenant-not-found') return null;
    throw error;
  }
}
