/** POST /v1/migration: the requests of `quorate migrate`, as protobuf (migration.proto). */

import { fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type MigrationRequest,
  MigrationRequestSchema,
  MigrationStateSchema,
} from '../../../common/gen/migration_pb.js';
import { TenantChangedSchema } from '../../../common/gen/tenant_pb.js';
import { maxMessageBytes } from '../../../common/protocol/limits.ts';
import { withMetrics } from '../../../common/protocol/member.ts';
import { RegistryError } from '../../../control/registry.ts';
import { changeTenant } from '../../../control/tenants/change.ts';
import { TenantError } from '../../../control/tenants/errors.ts';
import {
  type PreparedRequest,
  prepareTenantChange,
  prepareTenantQuery,
} from '../../../group/prepare.ts';
import { groupStatus } from '../../../group/status.ts';
import { readBytes } from '../../routing/body.ts';
import { type Call, sendRequest } from '../../routing/call.ts';
import { Refusal } from '../../routing/problems.ts';

const tokenSecretBytes = 32;

export async function migrate(call: Call): Promise<Response> {
  const decoded = decode(await readBytes(call, maxMessageBytes));
  const prepared = prepareMigration(decoded);
  const { message, headers } = await sendRequest(call, prepared, TenantChangedSchema);
  if (message.result.case !== 'migration') throw new Error('a member returned no migration state');
  const { request } = decoded;
  if (request.case === 'step' && request.value.step.case === 'begin' && !request.value.isAbort)
    await keepHistory(call);
  const body = toBinary(MigrationStateSchema, message.result.value);
  return new Response(body, {
    headers: { ...headers, 'content-type': 'application/octet-stream' },
  });
}

/**
 * Removes the default of a new tenant from its record, because nobody has chosen to compact the
 * migrated history. The step has authorized the caller, and is repeated if this fails.
 */
async function keepHistory({ env, tenant: id, deadline }: Call): Promise<void> {
  const { members } = await groupStatus(env, id, { [withMetrics]: '1' });
  // A tenant without a record reports no name, and needs no registry.
  const name = members.map((member) => 'born' in member && member.metrics?.name).find(Boolean);
  if (!name) return;
  await changeTenant({ env, deadline }, name, { default_history: null }, (tenant) => {
    if (tenant.id !== id) throw new TenantError('not-ready', `${name} is being replaced`);
  }).catch((error) => {
    if (!(error instanceof TenantError || error instanceof RegistryError)) throw error;
    const detail = `the migration has begun, but the record of ${name} was not updated: ${error.message}; retry this request`;
    throw new Refusal('not-ready', detail, { outcome: 'unknown' });
  });
}

function prepareMigration({ request }: MigrationRequest): PreparedRequest {
  if (request.case !== 'step')
    return prepareTenantQuery({ case: 'migration', value: request.value ?? {} });
  const { step } = request.value;
  if (step.case === 'auth')
    step.value.tokenSecret = crypto.getRandomValues(new Uint8Array(tokenSecretBytes));
  return prepareTenantChange({ case: 'migrate', value: request.value });
}

function decode(body: Uint8Array): MigrationRequest {
  try {
    return fromBinary(MigrationRequestSchema, body);
  } catch {
    throw new Refusal('bad-request', 'the body is not a MigrationRequest; use `quorate migrate`');
  }
}
