/** The steps of a migration (migration.proto), and the tenant's state after the last one. */
import { randomUUID } from 'node:crypto';
import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { textOf } from '../../../cli/commands/arguments.ts';
import {
  MigratedEventSchema,
  MigratedEventsSchema,
  type MigrationState,
  type MigrationStepSchema,
} from '../../../src/common/gen/migration_pb.js';
import type { KeyValue } from '../../../src/common/gen/mvcc_pb.js';
import { encodedList, tagOf } from '../../../src/common/protocol/encoding/encoded-fields.ts';
import { migrationLimits } from '../../../src/common/protocol/limits.ts';
import type { Snapshot } from './source.ts';
import type { Target } from './target.ts';

type MigrationStep = NonNullable<MessageInitShape<typeof MigrationStepSchema>['step']>;

/** A delete has only the key and `modRevision`. */
export interface Write {
  readonly kv: KeyValue;
  readonly sub: number;
}

/** Below the limit on a request. Two processes that follow one etcd must cut a revision into the same parts. */
const stepBytes = 1024 * 1024;
/** The tag and length of an event. */
const framingBytes = 4;
const eventTag = tagOf(MigratedEventsSchema.field.events);

export class MigratedCopy {
  readonly target: Target;
  state: MigrationState;
  private readonly clusterId: bigint;
  /** Set while this process copies a snapshot or aborts. The tenant then accepts no other process's steps. */
  private copyId = '';
  private isAbort = false;

  constructor(target: Target, state: MigrationState, clusterId: bigint) {
    this.target = target;
    this.state = state;
    this.clusterId = clusterId;
  }

  get revision(): bigint {
    return this.state.revision;
  }

  async refresh(): Promise<void> {
    this.state = await this.target.send({ case: 'query', value: {} });
  }

  async begin(source: string, isAbort = false): Promise<void> {
    this.copyId ||= randomUUID();
    this.isAbort = isAbort;
    await this.step({ case: 'begin', value: { source } });
  }

  async copied(revision: bigint, compactRevision: bigint): Promise<void> {
    await this.step({ case: 'copied', value: { revision, compactRevision } });
    if (!this.isAbort) this.copyId = '';
  }

  /** Sends whole revisions, as many in each step as fit. `onStep` is called after each step. */
  async apply(revisions: Iterable<readonly Write[]>, onStep = () => {}): Promise<void> {
    let batch: Uint8Array[] = [];
    let batchBytes = 0;
    const flush = async () => {
      if (batch.length > 0)
        await this.step({ case: 'events', value: encodedList(eventTag, batch) });
      [batch, batchBytes] = [[], 0];
      onStep();
    };
    const fits = (count: number, bytes: number) =>
      count <= migrationLimits.eventsPerStep && bytes <= stepBytes;
    for (const writes of revisions) {
      const events = writes.map(encode);
      const bytes = events.reduce((sum, { length }) => sum + length + framingBytes, 0);
      checkSize(writes, bytes);
      if (!fits(batch.length + events.length, batchBytes + bytes)) await flush();
      if (fits(events.length, bytes)) {
        batch.push(...events);
        batchBytes += bytes;
      } else
        await this.applyInParts((writes[0] as Write).kv.modRevision, encodedList(eventTag, events));
    }
    await flush();
  }

  private async applyInParts(revision: bigint, encoded: Uint8Array): Promise<void> {
    // Another process may have sent the revision meanwhile.
    for (let offset = 0; offset < encoded.length && this.revision < revision; offset += stepBytes) {
      const data = encoded.subarray(offset, offset + stepBytes);
      const isLast = offset + data.length === encoded.length;
      await this.step({ case: 'part', value: { offset: BigInt(offset), data, isLast } });
    }
  }

  /** A TTL of 0 removes the lease. */
  async setLeases(leases: readonly { id: bigint; ttl: bigint }[]): Promise<void> {
    const { leasesPerStep } = migrationLimits;
    for (let offset = 0; offset < leases.length; offset += leasesPerStep)
      await this.step({
        case: 'leases',
        value: { leases: leases.slice(offset, offset + leasesPerStep) },
      });
  }

  async setAuth({
    users,
    roles,
    authEnabled,
    authRevision,
  }: Pick<Snapshot, 'users' | 'roles' | 'authEnabled' | 'authRevision'>): Promise<void> {
    if (authEnabled && !this.target.hasCredentials)
      throw new Error(
        'etcd has authentication enabled, so the copy will have it too; pass --user root, or start Quorate with a QUORATE_API_TOKEN and pass that with --token',
      );
    const value = {
      users: [...users],
      roles: [...roles],
      isEnabled: authEnabled,
      revision: BigInt(authRevision),
    };
    await this.step({ case: 'auth', value });
  }

  /** The TTLs of the tenant's leases, by ID. */
  async leases(): Promise<Map<bigint, bigint>> {
    const ttls = new Map<bigint, bigint>();
    for (let value = {}, more = true; more;) {
      const page = await this.target.send({
        case: 'query',
        value: { page: { case: 'leases', value } },
      });
      for (const { id, ttl } of page.leases) ttls.set(id, ttl);
      [value, more] = [{ after: page.leases.at(-1)?.id }, page.more];
    }
    return ttls;
  }

  async lockedOutUsers(): Promise<string[]> {
    const value = { page: { case: 'lockedOutUsers', value: true } } as const;
    return (await this.target.send({ case: 'query', value })).lockedOutUsers;
  }

  /** All keys of the tenant in pages, in order. */
  async *keys(revision: bigint, keysOnly: boolean): AsyncGenerator<KeyValue[], void> {
    for (let from: Uint8Array | null = firstKey; from;) {
      const value = { from, revision, keysOnly };
      const page = await this.target.send({
        case: 'query',
        value: { page: { case: 'keys', value } },
      });
      from = nextPage(page);
      yield page.kvs;
    }
  }

  async step(step: MigrationStep): Promise<void> {
    const { clusterId, copyId, isAbort, revision: after } = this;
    this.state = await this.target.send({
      case: 'step',
      value: { clusterId, copyId, isAbort, after, step },
    });
  }
}

export const noAuth = { users: [], roles: [], authEnabled: false, authRevision: 0 };

export const firstKey = new Uint8Array(1);

/** The key at which the next page begins, or null after the last page. */
export function nextPage({
  kvs,
  more,
}: {
  kvs: readonly KeyValue[];
  more: boolean;
}): Uint8Array | null {
  const last = kvs.at(-1);
  return more && last ? Buffer.concat([last.key, firstKey]) : null;
}

export function quoted(key: Uint8Array): string {
  return JSON.stringify(textOf(key.subarray(0, 200)));
}

function encode(write: Write): Uint8Array {
  return toBinary(MigratedEventSchema, create(MigratedEventSchema, write));
}

function checkSize(writes: readonly Write[], bytes: number): void {
  const { eventBytes, eventsPerRevision, revisionBytes } = migrationLimits;
  const revision = writes[0]?.kv.modRevision;
  const large = writes.find(({ kv }) => kv.key.length + kv.value.length > eventBytes);
  if (large)
    throw new Error(
      `key ${quoted(large.kv.key)} has more than ${eventBytes} bytes at revision ${revision}, which is Quorate's limit; in etcd, delete or shrink the key and compact the history, then run the command again`,
    );
  if (writes.length > eventsPerRevision || bytes > revisionBytes)
    throw new Error(
      `revision ${revision} changes ${writes.length} keys and has ${bytes} bytes, but Quorate's limits are ${eventsPerRevision} keys and ${revisionBytes} bytes; compact etcd at a later revision with \`etcdctl compaction --physical\`, then run the command again`,
    );
}
