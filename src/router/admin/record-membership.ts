/**
 * After a PUT /v1/members for a registered tenant, records the size and regions of the chosen
 * voters as the tenant's desired state.
 */
import { steadyMs } from '../../common/runtime/clock.ts';
import { recordVoters } from '../../control/members/manual.ts';
import { RegistryError } from '../../control/registry.ts';
import { startDeadline } from '../../group/deadline.ts';
import type { RouterEnv } from '../env.ts';

const timeoutMs = 5_000;

/**
 * Returns `response`, the response to the PUT, unchanged. `id` is the ID of the tenant that `name`
 * resolves to.
 */
export async function recordMembership(
  env: RouterEnv,
  name: string,
  id: string,
  response: Response,
): Promise<Response> {
  if (response.status !== 200) return response;
  const { voters } = (await response.clone().json()) as { voters: number[] };
  try {
    await recordVoters({ env, deadline: startDeadline(timeoutMs, steadyMs()) }, name, id, voters);
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    // The membership change has succeeded. Only the registry's record is out of date.
    console.error(
      `cannot record the new members of tenant ${name} in the registry:`,
      error.message,
    );
  }
  return response;
}
