/**
 * A suspended tenant in the real runtime: its data is inaccessible, and no lease expires in the
 * meantime.
 */

import { env, SELF } from 'cloudflare:test';
import { create } from '@bufbuild/protobuf';
import { expect, it } from 'vitest';
import {
  TenantSettings_State as State,
  TenantSettingsSchema,
} from '../../../src/common/gen/tenant_pb.js';
import type { TenantId } from '../../../src/common/protocol/member.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { operator } from '../../../src/group/credentials.ts';
import { startDeadline } from '../../../src/group/deadline.ts';
import { prepareTenantChange } from '../../../src/group/prepare.ts';
import { sendPrepared } from '../../../src/group/send-prepared.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import { evict } from '../../support/instances.ts';
import { routing } from '../../support/routing.ts';

const tenant = 'late-payer' as TenantId;

async function send(method: string, path: string, body?: string): Promise<number> {
  const init = { method, ...(body === undefined ? {} : { body }) };
  const result = await SELF.fetch(`http://quorate/t/${tenant}/v1/${path}`, init);
  await result.text();
  return result.status;
}

async function apply(revision: bigint, state: State): Promise<void> {
  const value = create(TenantSettingsSchema, { revision, state, tenantId: tenant });
  const deadline = startDeadline(null, steadyMs());
  const context = {
    env: { ...env, routing } as unknown as RouterEnv,
    tenant,
    credentials: operator,
    deadline,
  };
  const result = await sendPrepared(context, prepareTenantChange({ case: 'applySettings', value }));
  expect(result).toMatchObject({ ok: true });
}

const seconds = (count: number) => new Promise((resolve) => setTimeout(resolve, count * 1_000));

it('gives each lease its full TTL after a suspension, also across a restart', {
  tags: 'long',
}, async () => {
  expect(await send('POST', 'leases', '{"ttl":3,"id":"7"}')).toBe(201);
  expect(await send('PUT', 'kv/a?lease=7', 'x')).toBe(201);
  await apply(1n, State.SUSPENDED);
  expect([await send('GET', 'kv/a'), await send('PUT', 'kv/b', 'x')]).toEqual([403, 403]);
  expect(await send('GET', 'status')).toBe(200);
  await seconds(5);
  await apply(2n, State.ACTIVE);
  expect(await send('GET', 'kv/a')).toBe(200);
  await seconds(1);
  await evict(tenant);
  expect(await send('GET', 'kv/a')).toBe(200);
  await seconds(4);
  expect(await send('GET', 'kv/a')).toBe(404);
});
