/** A simulated cluster whose control plane can be rolled back to the code of a release. Its members keep today's code. */
import { transformSync } from 'esbuild';
import { type Bundle, compile } from '../../bench/app/bundle.ts';
import { ownBindingsName } from '../../src/common/settings/config.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import type { JsonResponse } from '../sim/fleet.ts';
import { InvocationMeter } from '../support/platform-limits.ts';
import { releasedScript, type Release as Version } from '../support/released-worker.ts';
import { Nodes } from './cluster.ts';

interface Release {
  readonly default: { fetch(request: Request, env: RouterEnv): Promise<Response> };
  readonly RaftNode: { prototype: { runJobs(): Promise<void> } };
}

const bundles: Record<string, Bundle> = {};

export function loadRelease(version: Version): Release {
  const source = () => releasedScript(`worker-${version}.js`);
  bundles[version] ??= compile(transformSync(source(), { format: 'cjs' }).code);
  const require = () => ({ DurableObject: class {}, WorkerEntrypoint: class {} });
  const globals = { require, setTimeout, clearTimeout, performance: { now: Date.now } };
  return bundles[version](globals) as unknown as Release;
}

export const jobRunnerOf =
  ({ RaftNode }: Release) =>
  (env: unknown, runningJobs: unknown) =>
    RaftNode.prototype.runJobs.call({ controlEnv: () => env, runningJobs });

export class RollbackNodes extends Nodes {
  private release: Release | null = null;

  /** From now on, the jobs run the release's code. */
  rollBack(version: Version): void {
    this.release = loadRelease(version);
    this.jobRunner = jobRunnerOf(this.release);
  }

  /** Sends a request to the release's router. */
  async callRelease(method: string, target: string, body?: unknown): Promise<JsonResponse> {
    const headers = { authorization: 'Bearer secret' };
    const init = { method, headers, body: body === undefined ? null : JSON.stringify(body) };
    const meter = new InvocationMeter(0, 'paid');
    const env = { ...this.envFor(() => meter), [ownBindingsName]: 'true' };
    const pending = this.release?.default.fetch(new Request(`http://n${target}`, init), env);
    const response = await this.world.settle(pending as Promise<Response>);
    return { status: response.status, json: await this.world.settle(response.json()) };
  }
}
