/** Shorthands for the tests that lose a deployment and restore it. Each tenant has one key, `a`. */

import { afterEach, beforeEach, vi } from 'vitest';
import { Bucket, Deployment } from '../sim/disaster.ts';
import { restoreClock } from '../support/real-clock.ts';
import type { AnyEnv } from '../support/routing.ts';

export const open = { OPEN_TENANTS: 'true' };

/** Returns the lines that the current test has logged. Also undoes the simulation's mocks after each test. */
export function captureLog(): string[] {
  const log: string[] = [];
  beforeEach(() => {
    log.length = 0;
    vi.spyOn(console, 'error').mockImplementation((line) => void log.push(String(line)));
  });
  afterEach(() => {
    restoreClock();
    vi.restoreAllMocks();
    vi.unstubAllGlobals();
  });
  return log;
}

export async function deployed(names: readonly string[], vars: Partial<AnyEnv> = {}) {
  const site = new Deployment(new Bucket(), vars);
  for (const name of names) await create(site, name);
  return site;
}

export async function create(site: Deployment, name: string, value = name, settings = {}) {
  if (name !== 'default') await site.must('PUT', `/admin/tenants/${name}`, settings);
  await put(site, name, value);
}

export const put = (site: Deployment, name: string, value: string) =>
  site.must('PUT', `/t/${name}/v1/kv/a`, value);
export const after = (lost: Deployment, vars: Partial<AnyEnv> = {}) =>
  new Deployment(lost.bucket, vars, lost);

/** Returns the value of the tenant's key, or the HTTP status if the read fails. */
export async function read(site: Deployment, name: string, token?: string) {
  const { status, json } = await site.call('GET', `/t/${name}/v1/kv/a`, undefined, token);
  return status === 200 ? json : status;
}

export const issue = (site: Deployment, name: string) =>
  site.must('POST', `/t/${name}/v1/tokens`, { scope: 'write' });

/** Omits the fields that a restore does not carry over. */
export async function listed(site: Deployment, query = '') {
  const { items } = await site.must('GET', `/admin/tenants${query}`);
  return items.map(
    ({ usage: _, members: __, default_history: ___, ...tenant }: Record<string, unknown>) => tenant,
  );
}
