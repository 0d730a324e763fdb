/**
 * Chooses among the bridge's targets. All calls use one target until it fails, and then move to the
 * next healthy one of the same deployment. Several targets are probed every second; a single target
 * is never probed.
 */
import type { CallContext } from '../common/call-context.ts';
import { isEtcdError } from '../common/status.ts';
import { Endpoint } from './endpoint.ts';
import { foreign, type TargetProblem } from './problems.ts';
import type { Target, Unary } from './types.ts';

const probeEveryMs = 1_000;
/** Errors that another node may not have. */
const nodeErrors = ['NoLeader', 'OutcomeUnknown', 'Timeout', 'Stopped', 'DiskFull'] as const;
/** Unary calls that change nothing, and can therefore be sent twice. */
const reads: ReadonlySet<string> = new Set([
  'kv/range',
  'lease/timetolive',
  'lease/leases',
  'election/leader',
  'cluster/member/list',
  'maintenance/status',
]);

export class Targets {
  readonly all: readonly Endpoint[];
  current: Endpoint;
  /** The deployment that the bridge serves. Null until a target in use has reported one. */
  private deployment: string | null = null;
  private readonly timers: NodeJS.Timeout[] = [];

  constructor(target: Target) {
    this.current = new Endpoint(target.url, target);
    const others = (target.otherUrls ?? []).map((url) => new Endpoint(url, target));
    this.all = [this.current, ...others];
    if (others.length > 0) for (const endpoint of this.all) this.monitor(endpoint);
  }

  async close(): Promise<void> {
    for (const timer of this.timers) clearInterval(timer);
    await Promise.all(this.all.map((endpoint) => endpoint.close()));
  }

  /** A request to the target has succeeded. With several targets, only a probe clears a problem. */
  responded(endpoint: Endpoint): void {
    if (endpoint.problem !== null && this.all.length === 1) endpoint.report(null);
  }

  report(endpoint: Endpoint, problem: TargetProblem | null): void {
    endpoint.report(this.isForeign(endpoint) ? (problem ?? foreign) : problem);
    if (this.current.problem === null) return;
    // If none is healthy, one that responds may still serve reads, or explain the failure.
    this.current =
      this.next((candidate) => candidate.problem === null) ??
      (this.current.problem.responds
        ? this.current
        : this.next((candidate) => candidate.problem?.responds)) ??
      this.current;
    this.deployment ??= this.current.deployment || null;
  }

  /**
   * Switches away from a target at which a call has failed, if the error may be specific to that
   * node. Returns whether there is another healthy target. That does not make it safe to resend the
   * call.
   */
  failOver(from: Endpoint, error: unknown): boolean {
    if (!nodeErrors.some((name) => isEtcdError(error, name))) return false;
    // Concurrent calls that fail at the same target advance the list only once.
    if (from === this.current)
      this.current = this.next((candidate) => candidate.problem === null) ?? from;
    return this.hasAlternativeTo(from);
  }

  /** A target that has not responded yet may belong to another deployment, too. */
  isForeign({ deployment }: Endpoint): boolean {
    return this.deployment !== null && deployment !== '' && deployment !== this.deployment;
  }

  hasAlternativeTo(endpoint: Endpoint): boolean {
    return this.current !== endpoint && this.current.problem === null;
  }

  /** Adds failover to unary calls. A failed read is sent to the next target; a write never is. */
  withFailover(unary: Unary): Unary {
    if (this.all.length === 1) return unary;
    const call = async (path: string, request: Uint8Array, context: CallContext) => {
      for (let attempts = 1; ; attempts += 1) {
        const endpoint = this.current;
        try {
          return await unary.call(path, request, context);
        } catch (error) {
          const mayRetry = this.failOver(endpoint, error) && reads.has(path);
          if (!mayRetry || attempts === this.all.length) throw error;
        }
      }
    };
    return { call };
  }

  private next(isUsable: (endpoint: Endpoint) => boolean | undefined): Endpoint | undefined {
    const at = this.all.indexOf(this.current);
    return [...this.all.slice(at + 1), ...this.all.slice(0, at)].find(
      (endpoint) => !this.isForeign(endpoint) && isUsable(endpoint),
    );
  }

  /**
   * Keeps the deployment as long as any target last reported it, even an unreachable one. After
   * that, it has been rebuilt at the same addresses, and the bridge follows as with a single target.
   */
  private chooseDeployment(): void {
    const { deployment, current } = this;
    const own = deployment && this.all.find((endpoint) => endpoint.deployment === deployment);
    if (!own) this.deployment = current.deployment || null;
    else if (this.isForeign(current)) {
      this.current = own;
      current.abandon();
    }
  }

  private monitor(endpoint: Endpoint): void {
    let isProbing = false;
    let hangs = 0;
    const probe = async (): Promise<void> => {
      if (isProbing) return;
      isProbing = true;
      const problem = await endpoint.probe();
      isProbing = false;
      this.chooseDeployment();
      this.report(endpoint, problem);
      hangs = problem?.hangs ? hangs + 1 : 0;
      // Abandoned writes have an unknown outcome, so one slow probe is not enough.
      if (hangs === 1) void probe();
      if (hangs >= 2 && this.hasAlternativeTo(endpoint)) endpoint.abandon();
    };
    this.timers.push(setInterval(probe, probeEveryMs).unref());
    void probe();
  }
}
