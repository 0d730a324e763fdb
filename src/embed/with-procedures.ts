/** A member that knows the application's procedures and tasks. */
import type { TaskReport } from '../common/gen/tasks_pb.js';
import { defaultTenant, isDefaultId, type TenantId } from '../common/protocol/member.ts';
import type { Planner } from '../common/protocol/procedures.ts';
import type { ListedFunction } from '../common/protocol/scheduled.ts';
import type { Exchanged } from '../common/protocol/task-objects.ts';
import { ownEnv } from '../entrypoints/config.ts';
import { RaftNode } from '../entrypoints/member.ts';
import { exchangeTasks } from '../router/procedures/exchange.ts';
import { Listing } from '../router/procedures/listing.ts';
import { createStore } from './create-store.ts';

export function withProcedures(...functions: readonly object[]): typeof RaftNode {
  const listing = new Listing(functions);
  return class extends RaftNode {
    protected override plannerOf(procedure: string): Planner | undefined {
      return listing.planners.get(procedure);
    }

    protected override functionOf(name: string, id: TenantId): ListedFunction | undefined {
      const tenant = isDefaultId(id) ? defaultTenant : { id };
      const open = (callDepth: number) => createStore(this.env, tenant, {}, { callDepth });
      return listing.functionOf(name, { env: this.env, open });
    }

    protected override exchangeTasks(tenant: TenantId, report: TaskReport): Promise<Exchanged> {
      return exchangeTasks(ownEnv(this.env), tenant, report);
    }
  };
}
