/** The benchmark's traffic. Each visitor starts a session, and reads it nine times. */
import type { Cloud, Isolate, Origin } from './cloud.ts';

/** Three eighths of the visitors are in Europe, as many in North America, and the rest in Asia. */
const shares = ['weur', 'enam', 'apac', 'weur', 'enam', 'apac', 'weur', 'enam'] as const;
const readsPerVisitor = 9;

export interface Outcome {
  readonly origin: Origin;
  readonly ms: number;
  /** 500 if the Worker has thrown. */
  readonly status: number;
  readonly text: string;
}

interface Visitor {
  /** The number of the isolate that has the visitor's connection. */
  readonly at: number;
  readonly ip: string;
  readonly session?: string;
}

export class Visitors {
  private readonly cloud: Cloud;
  private readonly isolateCount: number;
  private readonly isolates: Isolate[] = [];
  /** One entry for each read that a visitor has yet to make. */
  private readonly reads: Visitor[] = [];
  private visitorCount = 0;
  private requestCount = 0;

  /** An isolate batches its requests and remembers refusals, so more isolates mean more load. */
  constructor(cloud: Cloud, isolateCount: number) {
    this.cloud = cloud;
    this.isolateCount = isolateCount;
  }

  /** Sends a request through each isolate, one at a time. The first comes from Europe. */
  async warmUp(): Promise<void> {
    for (let at = 0; at < this.isolateCount; at += 1)
      expectSuccess([await this.cloud.world.settle(this.send('POST', { at, ip: `warm-${at}` }))]);
  }

  /** Starts `count` requests at random times, whether or not earlier ones have finished. */
  arrive(perSecond: number, count: number): Promise<Outcome[]> {
    return this.spread(perSecond, count, () => this.nextRequest());
  }

  /** One visitor's requests, which arrive at all isolates. */
  flood(perSecond: number, count: number): Promise<Outcome[]> {
    return this.spread(perSecond, count, (n) =>
      this.send('POST', { at: n % this.isolateCount, ip: 'flood' }),
    );
  }

  private spread(perSecond: number, count: number, start: (n: number) => Promise<Outcome>) {
    const { world } = this.cloud;
    const startOne = (n: number) =>
      new Promise<Outcome>((resolve) =>
        world.schedule((world.random() * count * 1_000) / perSecond, () => resolve(start(n))),
      );
    return Promise.all(Array.from({ length: count }, (_, n) => startOne(n)));
  }

  private async nextRequest(): Promise<Outcome> {
    const isRead = this.requestCount++ % (readsPerVisitor + 1) > 0;
    const picked = Math.floor(this.cloud.world.random() * this.reads.length);
    const [reader] = isRead ? this.reads.splice(picked, 1) : [];
    if (reader) return this.send('GET', reader);
    const number = this.visitorCount++;
    const visitor = { at: number % this.isolateCount, ip: `2001:db8:${number.toString(16)}::1` };
    const outcome = await this.send('POST', visitor);
    if (outcome.status === 200)
      this.reads.push(...Array(readsPerVisitor).fill({ ...visitor, session: outcome.text }));
    return outcome;
  }

  private async send(method: string, { at, ip, session = '' }: Visitor): Promise<Outcome> {
    const { world } = this.cloud;
    const origin = shares[at % shares.length] as Origin;
    this.isolates[at] ??= this.cloud.newIsolate(origin);
    const startedAt = world.now;
    const headers = { 'cf-connecting-ip': ip, 'x-session': session };
    const response = await this.isolates[at]('/', { method, headers }).catch(
      (error) => new Response(String(error), { status: 500 }),
    );
    const { status } = response;
    return { origin, ms: world.now - startedAt, status, text: await response.text() };
  }
}

export const failuresIn = (outcomes: readonly Outcome[]) =>
  outcomes.filter(({ status }) => status !== 200);

export function expectSuccess(outcomes: readonly Outcome[]): void {
  const [failure] = failuresIn(outcomes);
  if (failure) throw new Error(`a request returned ${failure.status}: ${failure.text}`);
}
