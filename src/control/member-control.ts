/**
 * Connects one instance of a member to the control plane. The registry's members run its jobs, and every leader
 * reports to it. The Durable Object (src/entrypoints/member.ts) and the simulators share this class.
 */

import { hintsAround } from '../common/placement/location-hints.ts';
import {
  type FoundingVerdict,
  isDefaultId,
  type MemberName,
  memberPaths,
  systemTenant,
  type TenantId,
} from '../common/protocol/member.ts';
import type { RegistryHealth } from '../common/reports/registry-health.ts';
import type { MemberReport } from '../common/reports/usage.ts';
import { configOf, withConfig } from '../common/settings/config.ts';
import { memberStub } from '../group/post.ts';
import { isSoleVotersClockWrong } from './agreed-time.ts';
import { alertOnRegistry } from './alerts/registry.ts';
import { scheduleBackups, warnOfLostData } from './backups/round.ts';
import type { ControlEnv } from './env.ts';
import { JobConnections } from './jobs/connections.ts';
import { followRegistryReplicas } from './members/registry-move.ts';
import { watchVoters } from './members/replacement.ts';
import { nodeControlOf } from './node-control.ts';
import { checkFounding } from './restore/founding.ts';
import { type RunningJobs, runDueJobs } from './runner.ts';
import { SurveyServer } from './survey/remote.ts';
import { needsRecord, recordIfLost } from './tenants/unrecorded.ts';
import { LeaderChecks } from './usage/leader-check.ts';
import { isOnlyCutOff, reportUsage } from './usage/reports.ts';

interface MemberHost {
  /** Called at each use, because an application's subclass may change its variables. */
  env(): ControlEnv;
  readonly name: Pick<MemberName, 'tenant' | 'place'> | null;
  region(): string | null;
}

export class MemberControl {
  private readonly runningJobs: RunningJobs = new Map();
  private readonly surveys = new SurveyServer();
  private readonly leaderChecks = new LeaderChecks();
  private connections: JobConnections | undefined;
  private readonly host: MemberHost;
  private readonly runner: typeof runDueJobs;

  constructor(host: MemberHost, runner = runDueJobs) {
    this.host = host;
    this.runner = runner;
  }

  private controlEnv(): ControlEnv {
    const env = this.hintedEnv();
    const { tenant, place = 0 } = this.host.name ?? {};
    if (tenant !== systemTenant || !env.routing.hasWorkerLimits(env) || !env.subrequests)
      return env;
    this.connections ??= new JobConnections(env.subrequests, () =>
      memberStub(env, tenant, place).fetch(memberPaths.probe),
    );
    return { ...env, subrequests: this.connections };
  }

  /** A member may be the first to call the registry or another tenant, so its calls need hints too. */
  private hintedEnv(): ControlEnv {
    const env = this.host.env();
    if (!env.routing.hasRegions(env) || configOf(env).locationHints) return env;
    const ownHints = () => hintsAround(this.host.region());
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

  onMemberStart(tenant: TenantId, learners: readonly number[] | null): void {
    const env = this.controlEnv();
    nodeControlOf(env)?.onMemberStart(env, tenant);
    const { platform } = configOf(env);
    const isBuiltIn = tenant === systemTenant || isDefaultId(tenant);
    // This reads the registry once in each isolate, which on Cloudflare may be whenever a member wakes. There,
    // a tenant's first change under a new BACKUP_EVERY wakes the registry with a report.
    if (isBuiltIn || platform !== 'cloudflare') void scheduleBackups(env);
    if (tenant === systemTenant && learners) void followRegistryReplicas(env, learners);
    // On Cloudflare each member may have its own isolate, so only these tenants log the warning.
    if (isBuiltIn) void warnOfLostData(env);
  }

  checkFounding(tenant: TenantId, depth: number): Promise<FoundingVerdict> {
    return checkFounding(this.controlEnv(), tenant, depth);
  }

  isClockWrong(isRecovered: boolean): Promise<boolean> {
    return isSoleVotersClockWrong(this.controlEnv(), isRecovered);
  }

  runJobs(health: RegistryHealth): Promise<void> {
    const env = this.controlEnv();
    return alertOnRegistry(env, health, this.runner(env, this.runningJobs));
  }

  async serve(request: Request): Promise<Response> {
    if (request.url === memberPaths.leaderCheck)
      return this.leaderChecks.serve(this.controlEnv(), request);
    if (request.url !== memberPaths.probe) return this.surveys.serve(this.controlEnv(), request);
    await this.connections?.probe.hold();
    return new Response(null, { status: 204 });
  }

  async reportUsage(report: MemberReport): Promise<boolean> {
    const env = this.controlEnv();
    // The member repeats a refused report, which then counts if the other members have failed too.
    if ('atMs' in report && report.isLeaderless && (await isOnlyCutOff(env, report))) return false;
    const id = report.id as TenantId;
    await reportUsage(
      env,
      report,
      needsRecord(id) ? (context) => recordIfLost(context, id) : undefined,
    );
    return true;
  }

  reportUnresponsiveVoter(tenant: TenantId, name: string, isDamaged: boolean): Promise<void> {
    return watchVoters(this.controlEnv(), tenant, name, isDamaged);
  }
}
