/**
 * PUT /v1/members of a tenant that the registry knows: the size that the caller chose is the one that
 * is wanted from now on.
 */
import { steadyMs } from '../../api/clock.ts';
import { RegistryError, tenantKey } from '../../control/registry.ts';
import { readRecord, writeRecord } from '../../control/tenants/records.ts';
import { startDeadline } from '../../group/deadline.ts';
import type { RouterEnv } from '../env.ts';

const workMs = 5_000;
const roundsMax = 4;

/** `answer`: to the request, which is passed on. `id`: of the tenant that the name stands for. */
export async function followMembers(
  env: RouterEnv,
  name: string,
  id: string,
  answer: Response,
): Promise<Response> {
  if (answer.status !== 200) return answer;
  const { voters } = (await answer.clone().json()) as { voters: number[] };
  try {
    await noteSize(env, name, id, voters.length);
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    // The members are as the caller wants them. Only the record is behind.
    console.error(`the size of ${name} is not in the registry:`, error.message);
  }
  return answer;
}

async function noteSize(env: RouterEnv, name: string, id: string, size: number): Promise<void> {
  const context = { env, deadline: startDeadline(workMs, steadyMs()) };
  for (let round = 0; round < roundsMax; round += 1) {
    const record = await readRecord(context, tenantKey(name));
    if (record === null) return;
    const { tenant, isResizing, growsWithNodes } = record;
    if (tenant.id !== id || (tenant.size === size && !isResizing && !growsWithNodes)) return;
    const changed = {
      ...{ ...tenant, size, regions: tenant.regions.slice(0, size) },
      ...{ revision: tenant.revision + 1, updated_at: new Date().toISOString() },
    };
    const followed = { ...record, tenant: changed, isResizing: false, growsWithNodes: false };
    if ((await writeRecord(context, record, followed)) !== null) return;
  }
}
