/** One target URL: the connections to it, and its health. Logs each change of health once. */

import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Agent } from 'undici';
import { type ClientOptions, WebSocket } from 'ws';
import { Abandoned, connectTimeoutMs, createAgent } from '../../../../cli/system/agent.ts';
import { deploymentHeader } from '../../../../src/common/protocol/serving-check.ts';
import { admittedBy, type FileUse, unlimitedFiles } from '../common/local-server.ts';
import { failureOf } from '../common/status.ts';
import { problemOf, problemOfCheck, type TargetProblem, unresponsive } from './problems.ts';
import type { Target } from './types.ts';

/**
 * Further calls are queued. Open-ended calls are exempt, because they would block others
 * indefinitely.
 */
const connectionsMax = 256;
/** A pool does not share its last idle connections, so that no probe queues behind other calls. */
const unsharedConnections = 16;
/** A probe times out after 2 s. It counts ticks, so that a stall of the bridge uses up only one. */
const probeTicks = 8;
const probeTickMs = 250;

export class Endpoint {
  readonly url: string;
  agent: Agent;
  openEndedAgent: Agent;
  /** Null while the target is healthy, as far as the bridge knows. */
  problem: TargetProblem | null = null;
  /** From the last probe that got a response, or null. Empty if a proxy has dropped the header. */
  deployment: string | null = null;
  private readonly target: Target;
  /** Probes must not queue behind calls. */
  private readonly probeAgent: Agent;
  private readonly sockets = new Set<WebSocket>();
  private isClosed = false;

  constructor(url: string, target: Target) {
    this.url = url;
    this.target = target;
    this.agent = this.newAgent(connectionsMax, 'brief');
    this.openEndedAgent = this.newAgent(null, 'lasting');
    this.probeAgent = this.newAgent(connectionsMax, 'vital');
  }

  /**
   * Renewals and releases are vital, and may use the reserve of a target that is short of open files.
   * Until then, the two pools share their idle connections.
   */
  agentFor(isVital: boolean): Agent {
    const {
      agent,
      probeAgent,
      target: { files },
    } = this;
    if (!files) return agent;
    const [own, other] = isVital ? [probeAgent, agent] : [agent, probeAgent];
    const [stats] = Object.values(other.stats);
    return !files.isFull && stats && 'free' in stats && stats.free > unsharedConnections
      ? other
      : own;
  }

  /** Records the target's health. A null problem means that it is healthy. */
  report(problem: TargetProblem | null): void {
    const hasChanged = problem?.cause !== this.problem?.cause;
    this.problem = problem;
    // `quorate serve` reports on its own workerd.
    if (!hasChanged || this.target.isOwn || this.isClosed) return;
    const state = problem === null ? 'is available again' : `is unavailable: ${problem.cause}`;
    console.error(`quorate bridge: target ${this.url} ${state}`);
  }

  openSocket(path: string, protocols: string[], options: ClientOptions): WebSocket {
    const { socketPath, tls, files = unlimitedFiles } = this.target;
    const socket = new WebSocket(this.url.replace(/^http/, 'ws') + path, protocols, {
      ...options,
      ...(socketPath !== undefined && {
        createConnection: admittedBy(files, 'lasting', () => connect(socketPath)) as never,
      }),
      ...(tls && { secureContext: tls() }),
      handshakeTimeout: connectTimeoutMs,
    });
    this.sockets.add(socket);
    socket.on('close', () => this.sockets.delete(socket));
    return socket;
  }

  /** Checks that the target responds as a Quorate service. No member is involved. */
  async checkVersion(signal: AbortSignal): Promise<TargetProblem | null> {
    try {
      const { status, body } = await this.get('/version', signal);
      if (status === 200 && /^\s*\{/.test(body.toString())) return null;
      return { cause: failureOf(status, body).message };
    } catch (error) {
      return signal.aborted ? unresponsive : problemOf(this.url, error);
    }
  }

  /** Also checks the node's disk and its contact with the other nodes. No member is involved. */
  async probe(): Promise<TargetProblem | null> {
    const timeout = new AbortController();
    const { signal } = timeout;
    void (async () => {
      for (let tick = 0; tick < probeTicks && !signal.aborted; tick += 1)
        await sleep(probeTickMs, undefined, { ref: false });
      timeout.abort();
    })();
    try {
      const { status, headers, body } = await this.get('/readyz/serving', signal);
      const isOk = status === 200 && body.toString() === 'ok\n';
      const problem = isOk ? null : problemOfCheck(body.toString());
      // Any other response comes from a proxy or another program, and names no deployment.
      if (!isOk && problem === null) return { cause: failureOf(status, body).message };
      this.deployment = String(headers[deploymentHeader] ?? '');
      return problem;
    } catch (error) {
      return signal.aborted ? unresponsive : problemOf(this.url, error);
    } finally {
      timeout.abort();
    }
  }

  /** Fails the calls and closes the sockets that wait for this target. Later calls reconnect. */
  abandon(): void {
    void this.disconnect();
    this.agent = this.newAgent(connectionsMax, 'brief');
    this.openEndedAgent = this.newAgent(null, 'lasting');
  }

  async close(): Promise<void> {
    this.isClosed = true;
    await Promise.all([this.disconnect(null), this.probeAgent.destroy()]);
  }

  private async disconnect(why: Error | null = new Abandoned()): Promise<void> {
    for (const socket of this.sockets) socket.terminate();
    await Promise.all([this.agent.destroy(why), this.openEndedAgent.destroy(why)]);
  }

  private async get(path: string, signal: AbortSignal) {
    const response = this.probeAgent
      .request({ origin: this.url, path, method: 'GET', signal })
      .then(async ({ statusCode, headers, body }) => ({
        status: statusCode,
        headers,
        body: Buffer.from(await body.arrayBuffer()),
      }));
    // Undici ignores the signal until it has a connection.
    const aborted = new Promise<never>((_, reject) => signal.addEventListener('abort', reject));
    return Promise.race([response, aborted]);
  }

  private newAgent(connections: number | null, use: FileUse): Agent {
    const { socketPath, tls, files } = this.target;
    return createAgent(connections, socketPath, tls, files && ((open) => files.connect(use, open)));
  }
}
