/** Sends a task object's report to whichever member leads its tenant. */
import { fromBinary } from '@bufbuild/protobuf';
import { TaskBatchSchema, type TaskReport } from '../../common/gen/tasks_pb.js';
import type { TenantId } from '../../common/protocol/member.ts';
import type { Exchanged } from '../../common/protocol/task-objects.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import type { ControlEnv } from '../../control/env.ts';
import { neverFounding } from '../../control/tenants/by-id.ts';
import { operator } from '../../group/credentials.ts';
import { startDeadline } from '../../group/deadline.ts';
import { groupOf } from '../../group/group.ts';
import { sendPrepared } from '../../group/send-prepared.ts';

export async function exchangeTasks(
  env: ControlEnv,
  tenant: TenantId,
  report: TaskReport,
): Promise<Exchanged> {
  // The object's name begins with the slot of the leader that has woken it.
  const slot = Number.parseInt(report.object, 10);
  groupOf(tenant).hint ??= { slot, term: 0n, slots: [], suspect: false };
  const deadline = startDeadline(null, steadyMs());
  const caller = { env: neverFounding(env), tenant, credentials: operator, deadline };
  const op = { case: 'taskReport', value: report } as const;
  // A leader of 0.13.0 does not know the operation. It repeats the tasks when their claims have ended.
  const sent = { kind: 'write', op, repeatable: true, mayFallBack: true } as const;
  const result = await sendPrepared(caller, sent);
  if (result.ok) return fromBinary(TaskBatchSchema, result.response);
  if (result.error === 'TenantDeleted') return 'deleted';
  return result.outcomeUnknown ? 'unknown' : 'refused';
}
