/**
 * The two ways in which a run of a procedure queries a table (src/kv/tables/README.md#procedures). An ordinary run
 * never pauses, so its queries must be short. A run on a snapshot sends each query to the member, and waits for it.
 */
import { create, fromBinary } from '@bufbuild/protobuf';
import type { MemberReply, MemberRequest } from '../../../common/gen/member_pb.js';
import { TableQuerySchema, TableResultSchema } from '../../../common/gen/query_pb.js';
import { Share } from '../../../common/memory/share.ts';
import { maxReplyBytes, maxRequestTimeoutMs } from '../../../common/protocol/limits.ts';
import type { Queried } from '../../../common/protocol/procedures.ts';
import { guardOf } from '../../../common/tables/frozen/guard.ts';
import { guardOfQuery } from '../../../common/tables/guard-of-query.ts';
import { QueryError } from '../../../common/tables/input.ts';
import type { Query, QueryKind } from '../../../common/tables/query.ts';
import { rangeOf, rowKeyOf } from '../../../common/tables/table.ts';
import { binaryString } from '../../../common/util/intervals.ts';
import { type Bounds, boundsOf, nameOfBounds } from '../../../kv/common/bounds.ts';
import type { Outcome } from '../../../kv/state/outcome.ts';
import type { ReplyBudget } from '../../../kv/state/reply.ts';
import type { LocalMember } from '../../local-member.ts';
import type { Platform } from '../../platform.ts';
import { preparerOf } from '../tables/prepare.ts';
import { responseFieldsOf } from '../tables/queries.ts';
import { affects } from './guards.ts';
import { readBytesMax, writesIn } from './predicted-range.ts';
import type { Prediction } from './prediction.ts';

/** The steps of an ordinary run's queries together. Each has about 256 rows. */
const stepsMax = 16;
/** What a query that ends within its first step counts as. */
const stepsOfShortQuery = 0.25;
/** A low estimate of the rows in a step, because returning a row costs more than reading it. */
const rowsPerStep = 128;

export interface RunQuery {
  readonly kind: QueryKind;
  readonly body: object;
  readonly query: Query;
}

export interface RunQueries {
  /** Returns 'snapshot' if the run must be repeated on a new snapshot, or the failure of a request. Throws QueryError. */
  query(request: RunQuery): Promise<Queried | 'snapshot' | MemberReply>;
}

export class ShortQueries implements RunQueries {
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private readonly prediction: Prediction;
  private readonly timeMs: number;
  private readonly budget: ReplyBudget;
  private steps = 0;

  constructor(platform: Platform, member: LocalMember, prediction: Prediction, timeMs: number) {
    this.platform = platform;
    this.member = member;
    this.prediction = prediction;
    this.timeMs = timeMs;
    this.budget = member.machine.newReply(readBytesMax);
  }

  /** The predicted writes count like the run's own. The run must then read those that its result depends on. */
  async query({ query }: RunQuery): Promise<Queried | 'snapshot'> {
    const { platform, member, prediction } = this;
    const { machine } = member;
    const { table } = query;
    const range = rangeOf(table);
    this.steps += stepsOfShortQuery;
    if (this.steps > stepsMax || machine.hasOverdueKeys(range, this.timeMs)) return 'snapshot';
    const predicted = writesIn(prediction, range);
    const writes = new Map<string, Uint8Array | null>();
    for (const { key, value } of predicted) {
      const name = rowKeyOf(table, key);
      if (name !== null) writes.set(name, typeof value === 'string' ? null : value);
    }
    for (const [name, value] of query.writes) writes.set(name, value);
    const search = machine.search({ ...query, writes }, { revision: prediction.revision });
    const found = this.finish(search.find(preparerOf(platform, member, table)));
    const kvs = found && this.finish(search.load(found, this.budget));
    if (!found || !kvs) return 'snapshot';
    const json = guardOfQuery(query, found.revision, found.beyond);
    const guard = guardOf(json);
    const pending = predicted
      .filter((write) => affects(machine, guard, write))
      .map(({ key }) => key);
    // A revision of 0 would mark an item as the run's own write.
    for (const kv of kvs) if (!query.writes.has(binaryString(kv.key))) kv.modRevision ||= 1n;
    const fields = responseFieldsOf(found, { ...json, except: pending.map(binaryString) });
    return { kvs, fields, pending };
  }

  /** Returns null if the steps fail, or are too many. */
  private finish<T>(steps: Generator<void, Outcome<T>>): T | null {
    let step = steps.next();
    while (!step.done && ++this.steps <= stepsMax) step = steps.next();
    return step.done && step.value.ok ? step.value.response : null;
  }
}

type Send = (op: MemberRequest['op'], serializable: boolean) => Promise<MemberReply>;

export class SnapshotQueries implements RunQueries {
  private readonly send: Send;
  private readonly revision: number;
  private readonly current: ReadonlySet<string>;
  /** The run keeps the results of its queries. */
  private readonly memory = new Share('replies', maxRequestTimeoutMs);
  /** About how many steps the queries would take in an ordinary run, without building a copy. */
  private steps = 0;

  /** The snapshot has no overdue key in the ranges of `current`. */
  constructor(send: Send, revision: number, current: readonly Bounds[]) {
    this.send = send;
    this.revision = revision;
    this.current = new Set(current.map(nameOfBounds));
  }

  async query({ kind, body, query }: RunQuery): Promise<Queried | 'snapshot' | MemberReply> {
    const range = rangeOf(query.table);
    const checksExpiry = !this.current.has(nameOfBounds(boundsOf(range.key, range.rangeEnd)));
    const fields = { kind, json: JSON.stringify(body), revision: BigInt(this.revision) };
    const value = create(TableQuerySchema, { ...fields, ...range, checksExpiry });
    // Only a linearizable read deletes overdue keys.
    const reply = await this.send({ case: 'query', value }, !checksExpiry);
    const { outcome } = reply;
    const error = outcome.case === 'failure' && outcome.value.error;
    if (error === 'Compacted') return 'snapshot';
    const bytes = outcome.case === 'response' ? outcome.value.length : 0;
    if (error === 'ReplyTooLarge' || this.memory.bytes + bytes > maxReplyBytes)
      throw new QueryError('query-too-large', "a procedure's queries can return 16 MiB in all");
    if (outcome.case !== 'response') return reply;
    this.memory.set(this.memory.bytes + bytes);
    const { kvs, json, problem, detail, key } = fromBinary(TableResultSchema, outcome.value);
    if (problem === 'snapshot-expired') return 'snapshot';
    if (problem) throw new QueryError(problem as QueryError['code'], detail, binaryString(key));
    const found = JSON.parse(json);
    this.steps += stepsOfShortQuery + found.rows_read / rowsPerStep;
    return { kvs, fields: found, pending: [] };
  }

  /** Whether an ordinary run could probably serve these queries, now that their copies are ready. */
  get areShort(): boolean {
    return this.steps <= stepsMax;
  }

  release(): void {
    this.memory.release();
  }
}
