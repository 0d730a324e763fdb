/** A drill's scratch tenant, and the requests of /admin/drills for it. */
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, QuorateError } from '../../../client/index.ts';
import { hostRegion } from '../../../src/common/placement/location-hints.ts';
import { votersIn } from '../../../src/common/placement/spread.ts';
import type { DrillAction, DrillResult, Scratch } from '../../../src/common/protocol/drill.ts';
import type { Connection } from '../connection.ts';
import { type Status, statusOrNull, votersOf } from '../deep/members.ts';
import { adminEndpoint, type Endpoint, requestJson } from '../requests.ts';

/** A new tenant's job, which adds missing members, first runs after a minute. */
const healthyWithinMs = 120_000;

type Member = Status['members'][number];

/** The members in one region, or on one node. */
export interface Location {
  /** Such as "region weur". */
  readonly name: string;
  readonly members: readonly number[];
  readonly voters: readonly number[];
  /** Whether the voters elsewhere are too few for a quorum. */
  readonly isCritical: boolean;
}

export class ScratchTenant {
  readonly settings: Scratch;
  readonly connection: Connection;
  private readonly admin: Endpoint;

  constructor(deployment: Connection, settings: Scratch) {
    const timeout = `${deployment.timeoutMs ?? 10_000}ms` as const;
    const { calls } = adminEndpoint(deployment, { tenant: settings.name, timeout, breaker: false });
    this.settings = settings;
    this.connection = { ...deployment, calls, db: new Client(calls) };
    this.admin = { ...adminEndpoint(deployment), waits: true };
  }

  act(action: DrillAction): Promise<DrillResult> {
    return requestJson(this.admin, 'POST', `${this.path}/actions`, action);
  }

  /** Returns another scratch tenant, restored from a new backup of this one. */
  async restoreCopy(): Promise<ScratchTenant> {
    const { name } = await requestJson<Pick<Scratch, 'name'>>(
      this.admin,
      'POST',
      `${this.path}/restore`,
    );
    return new ScratchTenant(this.connection, { ...this.settings, name });
  }

  async purge(): Promise<void> {
    const result = await requestJson(this.admin, 'DELETE', this.path).catch((error: Error) =>
      console.error(error.message),
    );
    if (!result?.purged)
      console.error(`${this.settings.name} is not fully purged yet. A background job continues.`);
  }

  /** Waits until all members are healthy, so that faults never overlap. Throws QuorateError. */
  async healthyStatus(): Promise<Status> {
    const { size, replicas } = this.settings;
    const untilMs = performance.now() + healthyWithinMs;
    for (; performance.now() < untilMs; await sleep(250)) {
      const status = await statusOrNull(this.connection);
      const isComplete = status?.isWhole && status.members.length >= size + replicas.length;
      if (isComplete && votersOf(status).length >= size) return status;
    }
    const message = 'some members of the scratch tenant are missing or unhealthy';
    throw new QuorateError({ code: 'not-ready', message, retryable: true });
  }

  locationsOf(status: Status): Location[] {
    const { platform } = this.settings;
    const nameOf = ({ region }: Member) => {
      if (platform === 'process') return "the server's process";
      if (platform === 'cluster') return `node ${region}`;
      return region ? `region ${hostRegion(region)}` : 'an unknown region';
    };
    const allVoters = votersOf(status);
    const failTogether = (a: Member, b: Member) =>
      platform === 'cloudflare' && a.region && b.region
        ? votersIn(a.region, [b.region]) > 0
        : nameOf(a) === nameOf(b);
    const locations: Location[] = [];
    for (const first of status.members) {
      const members = status.members.flatMap((other) =>
        failTogether(first, other) ? other.place : [],
      );
      if (locations.some((known) => known.members.join() === members.join())) continue;
      const voters = members.filter((member) => allVoters.includes(member));
      const isCritical = 2 * voters.length >= allVoters.length;
      locations.push({ name: nameOf(first), members, voters, isCritical });
    }
    return locations;
  }

  private get path(): string {
    return `/admin/drills/${this.settings.name}`;
  }
}

/** Turns a failed request into null, and rethrows any other error. */
export function nullIfFailed(error: unknown): null {
  if (error instanceof QuorateError) return null;
  throw error;
}
