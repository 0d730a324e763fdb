/**
 * Whether a tenant is labelled as production. The console then asks for the tenant's name before
 * bulk changes. The result does not reveal the labels.
 */

import { type ControlContext, readRowWithMissCache, tenantKey } from '../registry.ts';
import { parseRecord } from '../rows/record.ts';

/** Checks the labels of the tenant that has the name. Throws RegistryError. */
export async function isProduction(
  { env, deadline }: ControlContext,
  name: string,
): Promise<boolean> {
  const row = await readRowWithMissCache({ env, deadline }, tenantKey(name));
  return row !== null && isProductionByLabels(parseRecord(row).tenant.labels);
}

/**
 * The label `confirm` decides if it is there. Otherwise `production` counts as a label's name or
 * value.
 */
export function isProductionByLabels(labels: Readonly<Record<string, string>>): boolean {
  const { confirm } = normalized(labels);
  return confirm === undefined ? hasProductionLabel(labels) : isYes(confirm);
}

export function hasProductionLabel(labels: Readonly<Record<string, string>>): boolean {
  const plain = normalized(labels);
  const { production } = plain;
  return (
    (production !== undefined && isYes(production)) || Object.values(plain).includes('production')
  );
}

/** Case and surrounding spaces are easy to miss in a list, so they don't turn the guard off. */
const normalized = (labels: Readonly<Record<string, string>>): Record<string, string> =>
  Object.fromEntries(
    Object.entries(labels).map((pair) => pair.map((text) => text.trim().toLowerCase())),
  );

const isYes = (value: string): boolean => !/^(no|false|0)$/.test(value);
