/** The signed-in user's identity and permissions in a tenant. */

import { signal } from '@preact/signals';
import type { V1 } from '../../src/common/protocol/responses/v1.ts';
import { baseOf, type RequestOptions, send } from './service.ts';

export type Caller = V1['me'];

/** `{ prefix: '' }` is every key. */
export type KeyRange = Caller['read'][number];

/** The caller in the displayed tenant, or null until the tenant has responded. */
export const caller = signal<Caller | null>(null);

/** Increases when the displayed tenant turns out to have been restored or replaced. Its page then starts over. */
export const replacements = signal(0);

/** The tenant whose pages were displayed last. Its ID is null if it equals the name. */
let shown: { readonly tenant: string; readonly id: string | null } | undefined;

async function identify(tenant: string, options: RequestOptions = {}) {
  const { data, headers } = await send<Caller>(`${baseOf(tenant)}/v1/me`, options);
  const id = headers.get('kv-tenant-id');
  if (shown?.tenant === tenant && shown.id !== id) {
    shown = { tenant, id };
    replacements.value = replacements.peek() + 1;
  }
  return { data, id };
}

export async function fetchCaller(tenant: string, abortSignal: AbortSignal): Promise<Caller> {
  caller.value = null;
  const { data, id } = await identify(tenant, { signal: abortSignal });
  shown = { tenant, id };
  caller.value = data;
  return data;
}

/** Returns whether the name now belongs to another tenant than the one whose page is displayed. */
export async function wasReplaced(tenant: string): Promise<boolean> {
  const before = shown;
  return before?.tenant === tenant && (await identify(tenant)).id !== before.id;
}
