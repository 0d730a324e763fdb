/**
 * Clients write and read at all nodes of a cluster while a test injects faults. The clients'
 * history must be linearizable.
 */
import { ok } from 'node:assert';
import { setTimeout as sleep } from 'node:timers/promises';
import { assertLinearizable } from '../../cli/linearizability/check.ts';
import { get, History, put } from '../../cli/linearizability/history.ts';
import { Gateway } from './gateway.ts';
import { assertRevisions } from './history/revisions.ts';
import { Random } from './random.ts';
import { waits } from './waits.ts';

const clients = 6;

/** Waits until a member's count of messages on sockets grows between two calls of `status`. */
export async function untilFrames(status: Gateway['status']): Promise<void> {
  let before: (number | undefined)[] = [];
  const hasGrown = async () => {
    const now = (await status()).members.map(({ counters }) => counters?.totals?.peerFrames);
    const isMore = now.some((frames = 0, at) => frames > (before[at] ?? frames));
    before = now;
    return isMore;
  };
  const deadline = performance.now() + waits.recovery;
  let lastError: unknown = 'none';
  // `status` may fail while a node restarts.
  const onError = (error: unknown) => {
    lastError = error;
    return false;
  };
  while (!(await hasGrown().catch(onError))) {
    ok(performance.now() < deadline, `no socket carried a message (last error: ${lastError})`);
    await sleep(200);
  }
}

export class NodesLoad {
  readonly history = new History(() => performance.now());
  private readonly gateways: readonly Gateway[];
  private readonly running: readonly Promise<void>[];
  private isStopped = false;
  /** When the last acknowledged write began. */
  private begunMs = 0;

  /** Each client pauses for `pauseMs` after each write and read. */
  constructor(urls: readonly string[], pauseMs = 0) {
    this.gateways = urls.map((url) => new Gateway(url));
    this.running = Array.from({ length: clients }, (_, name) => this.client(name, pauseMs));
  }

  /**
   * Waits until a write that starts from now on is acknowledged, and returns how long that took.
   */
  async untilWritten(): Promise<number> {
    const at = performance.now();
    while (this.begunMs <= at) await sleep(5);
    return Math.round(performance.now() - at);
  }

  /** Returns the default tenant's leader according to the node at `index`. */
  async leader(index = 0): Promise<number> {
    return (await this.gateways[index]?.status())?.leader ?? 1;
  }

  /** Waits until the members have received further messages on sockets. */
  untilFrames(): Promise<void> {
    return untilFrames(() => (this.gateways[0] as Gateway).status());
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    await Promise.all(this.running);
  }

  /** Stops the clients and checks their history. */
  async finish(): Promise<void> {
    await this.stop();
    assertRevisions(this.history);
    assertLinearizable(this.history);
    ok(this.history.operations.length > 100, 'the clients sent too few requests');
    for (const gateway of this.gateways) gateway.close();
  }

  private async client(name: number, pauseMs: number): Promise<void> {
    const random = new Random(name);
    // Each client uses one node, so a failed node blocks only its own clients.
    const gateway = this.gateways[name % this.gateways.length] as Gateway;
    for (let n = 0; !this.isStopped; n += 1) {
      const at = performance.now();
      if (await this.write(gateway, `register/${name}`, String(n)))
        this.begunMs = Math.max(this.begunMs, at);
      await this.read(gateway, name, `register/${random.integer(0, clients - 1)}`);
      if (pauseMs > 0) await sleep(pauseMs);
    }
  }

  /** Returns whether the write was acknowledged. */
  async write(gateway: Gateway, key: string, value: string): Promise<boolean> {
    const call = this.history.begin(`writer of ${key}`, put(key, value));
    const outcome = await gateway.put(key, value);
    if (outcome.acknowledged) call.acknowledge(outcome.revision);
    else call.unknown();
    return outcome.acknowledged;
  }

  private async read(gateway: Gateway, name: number, key: string): Promise<void> {
    const call = this.history.begin(`reader ${name}`, get(key));
    try {
      const { revision, kvs } = await gateway.range({ key });
      const found = kvs.map((kv) => ({
        key: kv.key.toString(),
        value: kv.value.toString(),
        modRevision: kv.modRevision,
      }));
      call.found(revision, found);
    } catch {
      call.failed();
    }
  }
}
