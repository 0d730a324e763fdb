/**
 * Decides which writes the registry's quota applies to: those that add a tenant or daily usage. All others are
 * bounded for each tenant, so a full registry still deletes and suspends tenants, and runs its jobs.
 *
 * The keys (src/control/rows) decide, so no writer has to set a flag.
 */
import type { Command } from '../../common/gen/command_pb.js';
import { operationsOf } from '../../kv/commands/table.ts';
import type { StateMachine } from '../../kv/state-machine.ts';

const decoder = new TextDecoder();
/** `default` needs a record before it can be deleted. */
const recordKeys = /^(tenants|implicit)\/(?!default$)/;

export function growsRegistry(machine: StateMachine, command: Command): boolean {
  // An implicit tenant must be adopted before it can be deleted, and its report may have been refused.
  const audit = command.op.case === 'once' ? command.op.value.command?.audit : undefined;
  if (audit?.action === 'tenant-create' && audit.detail.includes('"adopt":true')) return false;
  const requests = operationsOf(command)
    .flatMap(({ request }) => (request.case === 'requestTxn' ? request.value.success : []))
    .map(({ request }) => request);
  const exists = (key: Uint8Array) => machine.newest([key])[0] !== null;
  // Such a write moves or removes a record, as when a tenant is undeleted or purged.
  if (
    requests.some((request) => request.case === 'requestDeleteRange' && exists(request.value.key))
  )
    return false;
  return requests.some((request) => {
    if (request.case !== 'requestPut') return false;
    const key = decoder.decode(request.value.key);
    if (!key.startsWith('used/')) return recordKeys.test(key) && !exists(request.value.key);
    // A lower KEEP_USAGE_DAYS frees space through these writes.
    const [stored] = machine.newest([request.value.key]);
    return request.value.value.length >= (stored?.value.length ?? 0);
  });
}
