/**
 * Reads what is left of a damaged member, for a tenant that has no sound majority. It is the ordinary
 * `RunningMember` and service, except that it takes no turns: it never votes, sends or applies anything new.
 */

import type { MemberReply, MemberRequest } from '../../common/gen/member_pb.js';
import type { Sql } from '../../kv/common/sql.ts';
import { allMembers } from '../../raft/configuration.ts';
import type { ReadOutcome } from '../local-member.ts';
import type { MemberHost } from '../member/host.ts';
import { RunningMember } from '../member/running-member.ts';
import { isRead } from '../service/reads.ts';
import { ClientService } from '../service/service.ts';
import { loadIdentity } from '../storage/identity.ts';
import { applyWholeLog } from '../storage/open-machine.ts';
import type { WriteRefusal } from '../write-refusals.ts';
import { orElse } from './detection.ts';

export type SlotContext = Pick<MemberHost, 'platform' | 'counters' | 'code' | 'tuning'>;

class StoppedMember extends RunningMember {
  /**
   * Whether this was the group's only member and has applied its whole log, so that no newer state
   * exists.
   */
  isCurrent = false;

  override get refusal(): WriteRefusal {
    return 'WritesRefused';
  }

  override get isMute(): boolean {
    return true;
  }

  override async readPoint(): Promise<ReadOutcome> {
    return this.isCurrent ? 'ready' : 'notLeader';
  }
}

class LeaderlessService extends ClientService {
  protected override refusedWrite(): null {
    return null;
  }

  protected override async notLeading(): Promise<null> {
    return null;
  }
}

/** The operations, besides reads, that a client needs to sign in and to save a snapshot. */
const exportOps: ReadonlySet<MemberRequest['op']['case']> = new Set([
  ...(['authQuery', 'authBegin', 'authIssue', 'authWhoIs', 'tenant'] as const),
  ...(['backupOpen', 'backupRead', 'backupClose'] as const),
]);

export class Salvage {
  readonly member: StoppedMember;
  readonly hasLog: boolean;
  private readonly service: ClientService;

  /** Returns null if the member cannot be opened. */
  static open(context: SlotContext): Salvage | null {
    const open = (hasLog: boolean) => orElse(() => new Salvage(context, hasLog), null);
    return open(true) ?? open(false);
  }

  /** Without the log, only the writes that have reached the key store's tables can be read. */
  private constructor(context: SlotContext, hasLog: boolean) {
    const stored = context.platform.sql;
    const sql = hasLog ? stored : withoutLog(stored);
    const identity = loadIdentity(sql);
    if (!identity?.birth) throw new Error('the slot has no member');
    this.hasLog = hasLog;
    const disabled = { setAlarm: ignore, sockets: () => [], registerGauges: () => null };
    const platform = { ...context.platform, sql, depth: () => 0, ...disabled };
    const events = {
      writeTombstone: ignore,
      onRemoved: ignore,
      reload: ignore,
      stopAsDamaged: ignore,
    };
    this.member = new StoppedMember({ ...context, ...events, platform }, identity, identity.birth);
    this.service = new LeaderlessService(platform, this.member);
    const { core, machine, self } = this.member;
    if (!hasLog || allMembers(core.configuration).some((id) => id !== self)) return;
    applyWholeLog(platform.sql, machine, core.lastIndex);
    this.member.isCurrent = true;
  }

  /** Returns null if the request writes, needs a quorum, or reads damaged data. */
  async serve(request: MemberRequest): Promise<MemberReply | null> {
    const isAllowed = this.member.isCurrent
      ? isRead(request) || exportOps.has(request.op.case)
      : isRead(request) && request.serializable;
    return isAllowed ? this.service.serve(request).catch(() => null) : null;
  }
}

/** Wraps the database so that the log appears empty and writes throw. */
function withoutLog(sql: Sql): Sql {
  const all: Sql['all'] = (query, ...bindings) =>
    query.includes('raft_log') ? [] : sql.all(query, ...bindings);
  return {
    all,
    first: (...args) => all(...args)[0],
    iterate: (query, ...bindings) =>
      query.includes('raft_log') ? [] : sql.iterate(query, ...bindings),
    run: () => {
      throw new Error('a member without its log cannot write');
    },
  };
}

function ignore(): void {}
