import type { Connection } from '../connection.ts';
import { print, table } from '../output.ts';
import { adminEndpoint, type Json } from '../requests.ts';
import { waitUntilSettled } from '../settled.ts';

export const tenantFields = ['name', 'state', 'size', 'regions', 'labels', 'created_at'];
/** The ID is what the application must save. It comes last, so that scripts find the other columns where they were. */
export const createdFields = [...tenantFields, 'id'];

/** The further columns appear only if a tenant has them. */
export const fieldsOf = (tenants: readonly Json[]) => [
  ...tenantFields,
  ...['member_regions', 'replicas', 'local_reads'].filter((field) =>
    tenants.some((tenant) => field in tenant),
  ),
];

/**
 * Prints the tenant once it is ready. If it does not become ready, also prints `shortfall`. Returns
 * the exit code.
 */
export async function printSettled(connection: Connection, initial: Json, shortfall: string) {
  const { tenant, code } = await waitUntilSettled(adminEndpoint(connection), initial, shortfall);
  print(connection.isJson, tenant, table([tenant], [...fieldsOf([tenant]), 'id']));
  return code;
}
