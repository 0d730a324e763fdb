/**
 * The jurisdiction in which a tenant's objects run and store their data. It is part of the tenant's
 * ID, so any caller with the ID reaches the right objects, and the platform keeps them from being
 * created elsewhere.
 */

import type { TenantId } from '../protocol/member.ts';
import type { LocationHint } from './location-hints.ts';

/** The regions in each jurisdiction, in order of preference. */
export const jurisdictions = {
  eu: ['weur', 'eeur'],
  us: ['enam', 'wnam'],
  fedramp: ['enam', 'wnam'],
} as const satisfies Record<string, readonly LocationHint[]>;
export type Jurisdiction = keyof typeof jurisdictions;
export const jurisdictionNames = Object.keys(jurisdictions) as Jurisdiction[];

const idPattern = /^_(eu|us|fedramp)_[0-9a-f]{32}$/;

/**
 * Returns null if the tenant has no jurisdiction. Most IDs have no underscore, so the check is
 * cheap.
 */
export function jurisdictionOf(tenant: TenantId): Jurisdiction | null {
  if (!tenant.startsWith('_')) return null;
  return (idPattern.exec(tenant)?.[1] as Jurisdiction | undefined) ?? null;
}

/**
 * Returns the namespace of the tenant's objects. Throws if the platform has no jurisdictions, as in
 * plain workerd.
 */
export function namespaceFor<Namespace extends { jurisdiction(name: Jurisdiction): Namespace }>(
  namespace: Namespace,
  tenant: TenantId,
): Namespace {
  const jurisdiction = jurisdictionOf(tenant);
  return jurisdiction === null ? namespace : namespace.jurisdiction(jurisdiction);
}

/** Whether an object is in the jurisdiction that its tenant requires. */
export function isInJurisdiction(
  { jurisdiction }: { readonly jurisdiction?: string | undefined },
  tenant: TenantId,
): boolean {
  return (jurisdiction ?? null) === jurisdictionOf(tenant);
}
