/** Helpers that build entries and requests for tests of the state machine. */
import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { CommandSchema, LeaseExpireSchema } from '../../src/common/gen/command_pb.js';
import {
  CompactionRequestSchema,
  DeleteRangeRequestSchema,
  LeaseGrantRequestSchema,
  LeaseRevokeRequestSchema,
  PutRequestSchema,
  RangeRequestSchema,
  type RangeResponse,
  TxnRequestSchema,
} from '../../src/common/gen/rpc_pb.js';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { tableSets } from '../../src/kv/common/table-sets.ts';
import { drain } from '../../src/kv/reads/range.ts';
import type { Limits } from '../../src/kv/state/store.ts';
import {
  type CommandResponse,
  type CommandResult,
  StateMachine,
} from '../../src/kv/state-machine.ts';
import { tableNames } from '../../src/kv/storage/schema.ts';
import { NodeSql } from '../support/node-sql.ts';
import { rewriteAsRows, storedVersions } from '../support/stored-versions.ts';

export type RangeInit = MessageInitShape<typeof RangeRequestSchema>;

export const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
export const text = (data: Uint8Array): string => new TextDecoder().decode(data);

export const put = (init: MessageInitShape<typeof PutRequestSchema>): Uint8Array =>
  toBinary(
    CommandSchema,
    create(CommandSchema, { op: { case: 'put', value: create(PutRequestSchema, init) } }),
  );

export const del = (init: MessageInitShape<typeof DeleteRangeRequestSchema>): Uint8Array =>
  toBinary(
    CommandSchema,
    create(CommandSchema, {
      op: { case: 'deleteRange', value: create(DeleteRangeRequestSchema, init) },
    }),
  );

export const txn = (init: MessageInitShape<typeof TxnRequestSchema>): Uint8Array =>
  toBinary(
    CommandSchema,
    create(CommandSchema, { op: { case: 'txn', value: create(TxnRequestSchema, init) } }),
  );

export const grant = (id: bigint, ttl = 60n): Uint8Array => {
  const value = create(LeaseGrantRequestSchema, { ID: id, TTL: ttl });
  return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'leaseGrant', value } }));
};

export const revoke = (id: bigint): Uint8Array => {
  const value = create(LeaseRevokeRequestSchema, { ID: id });
  return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'leaseRevoke', value } }));
};

/** `granted` is the log index of the grant that expires. */
export const expire = (id: bigint, granted: number): Uint8Array => {
  const value = create(LeaseExpireSchema, { id, grant: BigInt(granted) });
  return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'leaseExpire', value } }));
};

export const compact = (revision: number): Uint8Array =>
  toBinary(
    CommandSchema,
    create(CommandSchema, {
      op: {
        case: 'compact',
        value: create(CompactionRequestSchema, { revision: BigInt(revision) }),
      },
    }),
  );

/** A recovery raises the revision with this command. */
export const bump = (by: bigint): Uint8Array =>
  toBinary(CommandSchema, create(CommandSchema, { op: { case: 'bumpRevision', value: { by } } }));

/** Encodes a put of a string key and value. */
export const set = (key: string, value = ''): Uint8Array =>
  put({ key: bytes(key), value: bytes(value) });

/** A state machine on a database in memory, one entry per call of `apply`. */
export class Machine {
  readonly sql: NodeSql;
  machine: StateMachine;
  /** The data of every entry applied through this object. */
  readonly entries: Uint8Array[] = [];
  /** The results of each entry. */
  readonly results: (readonly CommandResult[])[] = [];
  private readonly limits: Partial<Limits>;

  /** Uses the state in `sql` if it has one, and otherwise creates an empty state. */
  constructor(limits: Partial<Limits> = {}, sql = new NodeSql()) {
    this.sql = sql;
    this.limits = limits;
    if (!StateMachine.exists(sql)) StateMachine.create(sql);
    this.machine = StateMachine.open(this.sql, limits);
  }

  /** Applies all commands as one entry. */
  apply(...commands: Uint8Array[]): CommandResult[] {
    return this.applyEntry(encodeBatch(commands));
  }

  /** Applies an encoded entry, such as one from another machine. */
  applyEntry(data: Uint8Array): CommandResult[] {
    const applied = this.machine.apply(this.machine.appliedIndex + 1, data);
    if (!applied.ok) throw new Error(`unknown rules version ${applied.unknownVersion}`);
    this.save();
    this.entries.push(data);
    this.results.push(applied.results);
    return [...applied.results];
  }

  /** Called after each entry. */
  protected save(): void {
    this.machine.saveProgress();
  }

  /** The response of one command, which must succeed. */
  ok<Case extends CommandResponse['case']>(
    kind: Case,
    command: Uint8Array,
  ): Extract<CommandResponse, { case: Case }>['value'] {
    const [result] = this.apply(command);
    if (!result?.ok) throw new Error(`refused: ${result?.error}`);
    if (result.response.case !== kind) throw new Error(`is a ${result.response.case}`);
    return result.response.value as never;
  }

  /** The name of the error of one command, or 'ok'. */
  error(command: Uint8Array): string {
    const [result] = this.apply(command);
    return result?.ok ? 'ok' : (result?.error ?? 'no result');
  }

  range(init: RangeInit): RangeResponse {
    const result = drain(this.machine.range(create(RangeRequestSchema, init)));
    if (!result.ok) throw new Error(`refused: ${result.error}`);
    return result.response;
  }

  rangeError(init: RangeInit): string {
    const result = drain(this.machine.range(create(RangeRequestSchema, init)));
    return result.ok ? 'ok' : result.error;
  }

  /** `key=value` of every key, in order. */
  contents(revision = 0): string[] {
    const { kvs } = this.range({ key: zero, rangeEnd: zero, revision: BigInt(revision) });
    return kvs.map(({ key, value }) => `${text(key)}=${text(value)}`);
  }

  /** Runs physical compaction to its end in steps of `rows`. */
  compactAll(rows = 1000): number {
    let deleted = 0;
    while (this.machine.compactionPending()) deleted += this.machine.compactStep(rows);
    this.machine.saveProgress();
    return deleted;
  }

  leaseKeys(id: bigint): string[] {
    return (drain(this.machine.leaseKeys(id)) ?? []).map(text);
  }

  hash(): string {
    return drain(this.machine.logicalHash());
  }

  /** Simulates an eviction, which loses everything that was only in memory. */
  reopen(): void {
    this.machine = StateMachine.open(this.sql, this.limits);
  }

  /** The saved versions, as `revision.sub`, with a minus sign for a tombstone. */
  positions(): string[] {
    return storedVersions(this.sql).map(
      ({ rev, sub, value }) => `${value ? '' : '-'}${rev}.${sub}`,
    );
  }

  /** Every saved version, and every row of the other tables, as text. */
  dump(): string[] {
    const existing = tableNames(this.sql);
    const sets = tableSets.flatMap((tables) => Object.values(tables));
    const tables = [...sets, 'kv_meta', 'kv_snapshot', 'kv_reception'].filter((name) =>
      existing.has(name),
    );
    const rows = tables.flatMap((table) =>
      this.sql.all(`SELECT * FROM ${table}`).map((row) => `${table} ${row.join(' ')}`),
    );
    const versions = ['kv_history', 'kv_history_next'].flatMap((table) =>
      storedVersions(this.sql, table).map(
        ({ before, ...rest }) => `${table} ${Object.values(rest).join(' ')}`,
      ),
    );
    return [...versions, ...rows];
  }

  /** Rewrites the store as version 0.1.0 has it, and opens it again. */
  rewriteAsRows(schema: 5 | 6 = 6): this {
    this.machine.saveForIdle();
    rewriteAsRows(this.sql, schema);
    this.machine = StateMachine.open(this.sql, this.limits);
    return this;
  }

  /**
   * Runs one step of the conversion to packed rows, or of its cleanup. Returns false if there is
   * nothing to do.
   */
  convertStep(wallTime = 0): boolean {
    const { machine, sql } = this;
    if (machine.clearPending()) sql.transaction(() => machine.clearStep(3));
    else if (machine.canConvert(wallTime)) sql.transaction(() => machine.convertStep(wallTime));
    else return false;
    return true;
  }
}

/** Saves its progress only when it has to, as a member does, and applies the rest of the log again after a restart. */
export class MemberMachine extends Machine {
  protected override save(): void {
    this.machine.saveProgressIfRequired();
    if (this.machine.isSavingDue) this.machine.saveProgress();
  }

  /** Every other time, the member becomes idle before it restarts. */
  override reopen(): void {
    if (this.entries.length % 2 === 0) this.machine.saveForIdle();
    super.reopen();
    for (const entry of this.entries.slice(this.machine.appliedIndex)) {
      this.machine.apply(this.machine.appliedIndex + 1, entry);
      this.save();
    }
  }
}

/** The key "\0", which as a range end means "to the end". */
export const zero = new Uint8Array([0]);
