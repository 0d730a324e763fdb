/** The part of a drill that runs in a member of a scratch tenant. It stores nothing, so a restart ends a cut-off. */
import { type DrillAction, type DrillResult, probeParallel } from '../../common/protocol/drill.ts';
import { memberPaths } from '../../common/protocol/member.ts';
import type { MemberStub } from '../../common/runtime/stubs.ts';
import { abortAfter } from '../../common/util/abort-after.ts';
import type { Platform } from '../platform.ts';

type Host = Pick<Platform, 'now' | 'isTimerDue' | 'abort' | 'yieldTurn'>;

const pings = 5;
const callTimeoutMs = 10_000;

export class MemberDrill {
  private readonly host: Host;
  private readonly stubOf: (slot: number) => MemberStub;
  private cutOffUntil = 0;
  private openCalls = 0;
  /** The requests that this instance has received. */
  private calls = 0;

  constructor(host: Host, stubOf: (slot: number) => MemberStub) {
    this.host = host;
    this.stubOf = stubOf;
  }

  get isCutOff(): boolean {
    return this.host.now() < this.cutOffUntil;
  }

  /** Returns null if the member should serve the request as usual. */
  intercept(request: Request): Promise<Response> | null {
    this.calls += 1;
    if (request.url === memberPaths.drill)
      return request
        .json()
        .then(async (body) => Response.json(await this.run(body as DrillAction)));
    if (!this.isCutOff) return null;
    // An exception or an unread body could close a connection between nodes, which other tenants use too.
    return request.arrayBuffer().then(() => new Response(null, { status: 503 }));
  }

  private async run(request: DrillAction): Promise<DrillResult> {
    switch (request.action) {
      case 'abort':
        this.host.abort('aborted by a drill');
        return {};
      case 'cut-off': {
        const result = { was_cut_off: this.isCutOff };
        this.cutOffUntil = this.host.now() + request.for_ms;
        return result;
      }
      case 'clock':
        // Local reads do not trust the clock either while a timer is due.
        return this.host.isTimerDue() ? {} : { clock_ms: this.host.now() };
      case 'ping':
        return { round_trip_ms: await this.medianRoundTripMs(request.peer) };
      case 'wake':
        return { calls: this.calls };
      case 'fan-out':
        return probeParallel(() => this.send({ action: 'parallel', member: request.peer }));
      case 'parallel':
        this.openCalls += 1;
        await this.host.yieldTurn(1_000);
        return { calls: this.openCalls-- };
      default:
        return {};
    }
  }

  /** The round trips of Raft messages include disk writes, which would hide that two members are close. */
  private async medianRoundTripMs(member: number): Promise<number | undefined> {
    const times: number[] = [];
    while (times.length < pings) {
      const sentAt = this.host.now();
      await this.send({ action: 'clock', member });
      times.push(this.host.now() - sentAt);
    }
    return times.sort((a, b) => a - b)[pings >> 1];
  }

  private send(action: DrillAction & { readonly member: number }): Promise<DrillResult> {
    return abortAfter(callTimeoutMs, async (signal) => {
      const init = { method: 'POST', body: JSON.stringify(action), signal };
      return (await this.stubOf(action.member).fetch(memberPaths.drill, init)).json();
    });
  }
}
