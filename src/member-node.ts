/**
 * The Durable Object of one member, as it is deployed. The members of the registry finish what the
 * router has begun with a tenant, so this file joins the two.
 */
import * as runtime from 'cloudflare:workers';
import type { TenantId } from './api/member.ts';
import { noteTenant } from './api/noted-tenants.ts';
import { platform } from './api/spans.ts';
import type { CountedUse, TenantUsage } from './api/usage.ts';
import { scheduleBackups } from './control/backups/round.ts';
import type { ControlEnv } from './control/env.ts';
import { finishTenants } from './control/jobs.ts';
import { askToSpread, keepNodes } from './control/nodes/change.ts';
import { reportUse } from './control/usage/daily.ts';
import { reportUsage } from './control/usage/reports.ts';
import { RaftNode as Node } from './node-do/raft-node.ts';

// An older runtime has none, and then a named import of it would not load.
platform.tracing = runtime.tracing;

export class RaftNode extends Node {
  protected override begun(tenant: TenantId): void {
    const env = this.env as ControlEnv;
    void keepNodes(env);
    void scheduleBackups(env);
    void noteTenant(env, tenant).then((isNew) => (isNew ? askToSpread(env) : undefined));
  }

  protected override doChores(): Promise<void> {
    return finishTenants(this.env as ControlEnv);
  }

  protected override reportUsage(usage: TenantUsage): Promise<boolean> {
    return reportUsage(this.env as ControlEnv, usage);
  }

  protected override reportUse(use: CountedUse): Promise<boolean> {
    return reportUse(this.env as ControlEnv, use);
  }
}
