/**
 * POST /chaos/{abort|evict}?tenant=&place=: fault injection for tests of a deployment. It exists
 * only while the variable CHAOS is "true".
 */

import { slotMax } from '../common/etcd/peer-urls.ts';
import {
  defaultTenant,
  memberPaths,
  type TenantId,
  tenantPattern,
} from '../common/protocol/member.ts';
import { configOf } from '../common/settings/config.ts';
import { withTimeout } from '../group/deadline.ts';
import { memberStub } from '../group/post.ts';
import type { RouterEnv } from './env.ts';
import { pageNotFound, plainText } from './http/headers.ts';
import { rawQuery } from './http/path.ts';

const faults: ReadonlySet<string> = new Set(['abort', 'evict']);
const timeoutMs = 500;

export async function serveChaos(
  request: Request,
  env: RouterEnv,
  fault: string,
): Promise<Response> {
  if (!configOf(env).chaos || request.method !== 'POST' || !faults.has(fault))
    return pageNotFound();
  const query = new URLSearchParams(rawQuery(request.url));
  // Tests name objects by their id.
  const tenant = (query.get('tenant') ?? defaultTenant) as TenantId;
  const slot = Number(query.get('place') ?? 'x');
  if (!tenantPattern.test(tenant) || !Number.isInteger(slot) || slot < 1 || slot > slotMax) {
    return plainText('invalid tenant or place\n', 400);
  }
  const stub = memberStub(env, tenant, slot);
  try {
    // The runtime refuses to evict an object that runs on another node.
    if (fault === 'evict') return await evict(stub as DurableObjectStub);
    const reply = await withTimeout(timeoutMs, () =>
      stub.fetch(`${memberPaths.chaos}?do=${fault}`, { method: 'POST' }),
    );
    return plainText(await reply.text(), reply.status);
  } catch (error) {
    // Aborting an object also fails the call that requested the abort, so an error means success.
    return plainText(`${String(error)}\n`);
  }
}

/**
 * Evicts an object as the platform evicts an idle one, using a module that workerd hides behind a
 * flag. The eviction waits for running requests, so under load it may happen only after this call
 * has returned.
 */
async function evict(stub: DurableObjectStub): Promise<Response> {
  // The import is dynamic because the module exists only with the compatibility flag
  // `unsafe_module`. The name is computed, because bundlers try to resolve even a constant.
  const name = ['workerd', 'unsafe'].join(':');
  const { default: unsafe } = await import(/* @vite-ignore */ name as 'workerd:unsafe');
  const outcome = await withTimeout(timeoutMs, () =>
    unsafe.evict(stub, { webSockets: 'hibernate' }),
  ).then(
    () => 'evicted',
    (error) => `not evicted: ${String(error)}`,
  );
  return plainText(`${outcome}\n`);
}
