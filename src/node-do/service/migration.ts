/**
 * The state that `quorate migrate` reads from a tenant, even while the tenant refuses other reads.
 */
import { create } from '@bufbuild/protobuf';
import { isVerifiableBcrypt } from '../../common/auth/bcrypt.ts';
import {
  MigrationState_Ending as Ending,
  MigratedLeaseSchema,
  type MigrationQuery,
  type MigrationQuery_Keys,
  type MigrationState,
  MigrationStateSchema,
} from '../../common/gen/migration_pb.js';
import { RangeRequestSchema } from '../../common/gen/rpc_pb.js';
import { ReadAuditSchema } from '../../common/gen/tenant_pb.js';
import { failure, type Outcome } from '../../kv/state/outcome.ts';
import { kinds } from '../../kv/state/records.ts';
import type { RangeResult, StateReader } from '../../kv/state-reader.ts';

const pageRows = 4_096;
const pageBytes = 8 * 1_024 * 1_024;
const zero = new Uint8Array(1);

/** The caller must be root. Yields between pages. */
export function* migrationState(
  machine: StateReader,
  { page }: MigrationQuery,
): Generator<void, Outcome<MigrationState>> {
  const { migration, closed } = machine.settings;
  if (closed) return failure(closed);
  const state = create(MigrationStateSchema, {
    ...(migration ? { migration } : { ending: endingOf(machine) }),
    revision: BigInt(machine.revision),
    compactRevision: BigInt(machine.compactRevision),
    authEnabled: machine.auth.enabled,
  });
  if (page.case !== undefined && !migration) return failure('MigrationConflict');
  if (page.case === 'leases') {
    const leases = machine.leasePage(page.value.after ?? null, pageRows);
    state.leases = leases.map(({ id, ttl }) =>
      create(MigratedLeaseSchema, { id, ttl: BigInt(ttl) }),
    );
    state.more = leases.length === pageRows;
  }
  if (page.case === 'lockedOutUsers')
    state.lockedOutUsers = machine.auth.names(kinds.user).filter((name) => {
      const hash = machine.auth.user(name)?.password ?? '';
      return hash.startsWith('$2') && !isVerifiableBcrypt(hash);
    });
  if (page.case === 'keys') {
    const found = yield* keyPage(machine, page.value);
    if (!found.ok) return found;
    state.kvs = found.response.kvs;
    state.more = found.response.more;
  }
  return { ok: true, response: state };
}

/** The audit log is written with the steps themselves, so this needs no state of its own. */
function endingOf(machine: StateReader): Ending {
  const { entries, before } = machine.auditPage(create(ReadAuditSchema));
  const last = entries.find(({ action }) => action.startsWith('migration-'));
  if (!last) return before === 0n ? Ending.NONE : Ending.UNKNOWN;
  return last.action === 'migration-finish' ? Ending.FINISHED : Ending.ABORTED;
}

function* keyPage(
  machine: StateReader,
  { from, revision, keysOnly }: MigrationQuery_Keys,
): Generator<void, RangeResult> {
  for (let limit = BigInt(pageRows); ; limit /= 8n) {
    const request = create(RangeRequestSchema, {
      key: from,
      rangeEnd: zero,
      revision,
      keysOnly,
      limit,
    });
    const found = yield* machine.range(request, false, machine.newReply(pageBytes));
    if (found.ok || found.error !== 'ReplyTooLarge' || limit === 1n) return found;
  }
}
