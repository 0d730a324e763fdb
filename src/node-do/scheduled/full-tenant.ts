/** Keeps scheduled procedures within the tenant's quota, and lets those that free space run in a full tenant. */
import { create } from '@bufbuild/protobuf';
import type { Command } from '../../common/gen/command_pb.js';
import type { Increments } from '../../common/gen/increment_pb.js';
import { AlarmType } from '../../common/gen/maintenance_pb.js';
import { RangeRequestSchema } from '../../common/gen/rpc_pb.js';
import { txnOf } from '../../common/keys/increments.ts';
import { bytesOfSchedule, isCleanUp } from '../../kv/commands/schedule.ts';
import { drain } from '../../kv/reads/range.ts';
import type { DueCall } from '../../kv/state/calls.ts';
import type { StateMachine } from '../../kv/state-machine.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { quotaBytesOf } from '../upkeep/quota.ts';
import { isBlocked, type Lane } from './choice.ts';

/** A procedure that frees space may add this much more, for example to record what it has done. */
const slackBytes = 512;
/** The bytes that a delete frees are counted from this many keys at most. */
const countedKeysMax = 1_000n;
/** Pending commits of less than this cannot exceed the quota by much, so they need no measurement. */
const unmeasuredBytes = 64 * 1024;
/** How many blocked calls one turn passes. */
const passedMax = 128;

/**
 * The state machine exempts any scheduled procedure that deletes a key from the quota, so the leader decides which
 * of them it proposes. Returns the bytes that the command adds, if it is such a procedure and frees too little.
 */
export function unearnedBytes(machine: StateMachine, { op }: Command): number {
  if ((op.case !== 'schedule' && op.case !== 'guarded') || !isCleanUp(op.value)) return 0;
  const added = bytesOfSchedule(op.value);
  let freed = 0;
  for (const { request } of added > 0 ? txnOf(op.value).success : []) {
    if (request.case !== 'requestDeleteRange') continue;
    const { key, rangeEnd } = request.value;
    const range = create(RangeRequestSchema, { key, rangeEnd, limit: countedKeysMax });
    const found = drain(machine.range(range, false, machine.newReply(added)));
    if (!found.ok && found.error === 'ReplyTooLarge') return 0;
    for (const kv of found.ok ? found.response.kvs : []) freed += kv.key.length + kv.value.length;
    if (freed > 0 && added <= freed + slackBytes) return 0;
  }
  return added;
}

export class FullTenant {
  private readonly platform: Platform;
  private readonly member: LocalMember;
  /** The sizes of the commits that are not applied yet, by the tokens of their runs. */
  private readonly reserved = new Map<string, number>();
  /** For each function, the last of the blocked calls at the front of its queue. */
  private readonly lastBlocked = new Map<string, DueCall>();

  constructor(platform: Platform, member: LocalMember) {
    this.platform = platform;
    this.member = member;
  }

  /** The write gate measures only what is applied, so it would admit all calls that are due together. */
  reserve(token: string, commit: Increments): boolean {
    const { member, reserved } = this;
    this.release(token);
    // While the alarm is raised, the gate refuses everything that adds data.
    if (member.machine.alarms.isRaised(AlarmType.NOSPACE)) return true;
    const bytes = bytesOfSchedule(commit);
    const pending = [...reserved.values()].reduce((sum, each) => sum + each, 0);
    const isCrowded = bytes > 0 && pending > unmeasuredBytes;
    if (isCrowded && member.stateBytes + pending + bytes > quotaBytesOf(member, this.platform))
      return false;
    reserved.set(token, bytes);
    return true;
  }

  release(token: string): void {
    this.reserved.delete(token);
  }

  /**
   * Returns the rest of the queue behind its blocked calls, so that each call gets a try, but no more than one.
   * After 'continue', the search needs another turn.
   */
  behindBlocked(lane: Lane): Lane | 'continue' | null {
    const { calls } = this.member.machine;
    const entries = calls.queue(this.lastBlocked.get(lane.head.function) ?? lane.head, passedMax);
    for (const entry of entries) {
      if (!isBlocked(calls.find(entry))) return { ...lane, head: entry, skipsBlocked: true };
      this.lastBlocked.set(entry.function, entry);
    }
    return entries.length === passedMax ? 'continue' : null;
  }
}
