/**
 * The Durable Object of one member, as it is deployed. The registry's members run the control plane's
 * jobs, and every leader reports to it, so this file joins the two.
 */

import * as runtime from 'cloudflare:workers';
import { recordLocalTenant } from './api/cluster/local-tenants.ts';
import { configOf, withConfig } from './api/config.ts';
import { hintsAround } from './api/location-hints.ts';
import { type FoundingVerdict, isDefaultId, systemTenant, type TenantId } from './api/member.ts';
import type { RegistryHealth } from './api/registry-health.ts';
import { platform } from './api/tracing/spans.ts';
import type { MemberReport } from './api/usage.ts';
import { isSoleVotersClockWrong } from './control/agreed-time.ts';
import { alertOnRegistry } from './control/alerts/registry.ts';
import { scheduleBackups, warnOfLostData } from './control/backups/round.ts';
import type { ControlEnv } from './control/env.ts';
import { followRegistryReplicas } from './control/members/registry-move.ts';
import { watchVoters } from './control/members/replacement.ts';
import { growBuiltInGroups } from './control/nodes/balance.ts';
import { requestRebalance, storeNodeList } from './control/nodes/change.ts';
import { discoverLocalTenants } from './control/nodes/discovery.ts';
import { checkFounding } from './control/restore/founding.ts';
import { type RunningJobs, runDueJobs } from './control/runner.ts';
import { SurveyServer } from './control/survey/remote.ts';
import { reportUsage } from './control/usage/reports.ts';
import { RaftNodeBase } from './node-do/raft-node.ts';

// Older runtimes lack `tracing`, so a named import of it would fail to load.
platform.tracing = runtime.tracing;

export class RaftNode extends RaftNodeBase {
  private readonly runningJobs: RunningJobs = new Map();
  private readonly surveys = new SurveyServer();

  /** A member may be the first to call the registry or another tenant, so its calls need hints too. */
  private controlEnv(): ControlEnv {
    const env = this.currentEnv() as ControlEnv;
    if (configOf(env).isSelfHosted || configOf(env).locationHints) return env;
    const ownHints = () => hintsAround(this.ownRegion());
    let hints: string | undefined;
    return withConfig(env, {
      hasDefaultHints: true,
      // Most instances never make such a call, and need not read their region.
      get locationHints() {
        hints ??= ownHints();
        return hints;
      },
    });
  }

  protected override onMemberStart(tenant: TenantId, learners: readonly number[] | null): void {
    const env = this.controlEnv();
    void storeNodeList(env).then(() => growBuiltInGroups(env, tenant));
    const { isSelfHosted, reportsDaily } = configOf(env);
    const isBuiltIn = tenant === systemTenant || isDefaultId(tenant);
    // This reads the registry once in each isolate, which on Cloudflare may be whenever a member wakes.
    if (isBuiltIn || isSelfHosted || !reportsDaily) void scheduleBackups(env);
    void discoverLocalTenants(env);
    if (tenant === systemTenant && learners) void followRegistryReplicas(env, learners);
    // On Cloudflare each member may have its own isolate, so only these tenants log the warning.
    if (isBuiltIn) void warnOfLostData(env);
    void recordLocalTenant(env, tenant).then((isNew) =>
      isNew ? requestRebalance(env) : undefined,
    );
  }

  protected override checkFounding(tenant: TenantId, depth: number): Promise<FoundingVerdict> {
    return checkFounding(this.controlEnv(), tenant, depth);
  }

  protected override isClockWrong(isRecovered: boolean): Promise<boolean> {
    return isSoleVotersClockWrong(this.controlEnv(), isRecovered);
  }

  protected override runJobs(health: RegistryHealth): Promise<void> {
    const env = this.controlEnv();
    return alertOnRegistry(env, health, runDueJobs(env, this.runningJobs));
  }

  protected override surveyTenants(request: Request): Promise<Response> {
    return this.surveys.serve(this.controlEnv(), request);
  }

  protected override reportUsage(report: MemberReport): Promise<boolean> {
    return reportUsage(this.controlEnv(), report).then(() => true);
  }

  protected override reportUnresponsiveVoter(
    tenant: TenantId,
    name: string,
    isDamaged: boolean,
  ): Promise<void> {
    return watchVoters(this.controlEnv(), tenant, name, isDamaged);
  }
}
