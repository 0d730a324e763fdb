/**
 * Alarms: a member has no space left (NOSPACE), or its data differ from the others' (CORRUPT).
 * Alarms are records of the replicated state, raised and cleared by log entries, so all members
 * refuse the same commands (semantics of etcd 3.5's server/etcdserver/apply.go and corrupt.go).
 */

import { create } from '@bufbuild/protobuf';
import {
  AlarmRequest_AlarmAction as Action,
  type AlarmMember,
  AlarmMemberSchema,
  type AlarmRequest,
  type AlarmResponse,
  AlarmResponseSchema,
  AlarmType,
} from '../../common/gen/maintenance_pb.js';
import type { Progress } from '../storage/schema.ts';
import { failure, type Outcome } from './outcome.ts';
import { kinds, type Records } from './records.ts';
import { header } from './reply.ts';

/** The parts of the store that this file uses. */
interface AlarmState {
  readonly alarms: Alarms;
  readonly progress: Progress;
}

/** etcd has no such limit. It is needed because an alarm may name a member that doesn't exist. */
export const alarmsMax = 256;

const raisable: ReadonlySet<number> = new Set([AlarmType.NOSPACE, AlarmType.CORRUPT]);
const noData = new Uint8Array();
const idDigits = 16;

export class Alarms {
  private readonly records: Records;
  private cached: readonly AlarmMember[];
  private cachedAt: number;

  /** Reads the alarms eagerly, so that no command has to. */
  constructor(records: Records) {
    this.records = records;
    this.cachedAt = records.changeCount;
    this.cached = this.read();
  }

  /** Sorted by type, then by member. Cached until any record changes. */
  get raised(): readonly AlarmMember[] {
    const { changeCount } = this.records;
    if (this.cachedAt !== changeCount) {
      this.cached = this.read();
      this.cachedAt = changeCount;
    }
    return this.cached;
  }

  private read(): AlarmMember[] {
    return this.records.names(kinds.alarm).map(alarmOf);
  }

  isRaised(type: AlarmType): boolean {
    return this.raised.some(({ alarm }) => alarm === type);
  }

  find(type: AlarmType, memberId: bigint): AlarmMember | undefined {
    return this.raised.find(({ alarm, memberID }) => alarm === type && memberID === memberId);
  }

  /** Returns the alarms of one type, or all alarms for NONE. */
  list(type: AlarmType): AlarmMember[] {
    return this.raised.filter(({ alarm }) => type === AlarmType.NONE || alarm === type);
  }

  raise(alarm: AlarmMember, index: number): void {
    this.records.put(kinds.alarm, nameOf(alarm), noData, index);
  }

  clear(alarm: AlarmMember, index: number): void {
    this.records.delete(kinds.alarm, nameOf(alarm), index);
  }
}

/** Returns the type and the member ID in fixed-width hex, so that names sort numerically. */
function nameOf({ alarm, memberID }: AlarmMember): string {
  return `${alarm}/${memberID.toString(16).padStart(idDigits, '0')}`;
}

function alarmOf(name: string): AlarmMember {
  const [alarm, memberID] = name.split('/');
  return create(AlarmMemberSchema, { alarm: Number(alarm), memberID: BigInt(`0x${memberID}`) });
}

/**
 * `index` is the entry's log index. The response is empty for an alarm or a type that doesn't
 * exist.
 */
export function applyAlarm(
  { alarms, progress }: AlarmState,
  { action, memberID, alarm: type }: AlarmRequest,
  index: number,
): Outcome<AlarmResponse> {
  const response = create(AlarmResponseSchema, { header: header(progress.revision) });
  const known = alarms.find(type, memberID);
  switch (action) {
    case Action.GET:
      response.alarms = alarms.list(type);
      break;
    case Action.ACTIVATE: {
      if (!raisable.has(type)) break;
      if (!known && alarms.raised.length >= alarmsMax) return failure('TooManyRequests');
      const alarm = known ?? create(AlarmMemberSchema, { alarm: type, memberID });
      if (!known) alarms.raise(alarm, index);
      response.alarms = [alarm];
      break;
    }
    case Action.DEACTIVATE:
      if (!known) break;
      alarms.clear(known, index);
      response.alarms = [known];
      break;
    default:
      // etcd crashes on an action that it does not know.
      action satisfies never;
  }
  return { ok: true, response };
}
