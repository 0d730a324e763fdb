/**
 * Decides how many voters a group has, and in which slots. Cloudflare and a standalone server choose by region
 * (region-placer.ts). A self-hosted cluster brings its own placer, which chooses by node.
 */

import type { TenantId } from '../../common/protocol/member.ts';
import type { GroupEnv } from '../../group/env.ts';
import type { Routing } from '../../group/routing.ts';
import type { GroupStatus } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import type { ControlContext } from '../registry.ts';
import type { Members, SizeRule } from '../rows/size.ts';
import type { MovePlan, MoveState, MoveTarget, MoveView } from './plan.ts';

export interface Placer {
  /** The size of a tenant that cannot choose its own. On a cluster, `default` has a member on every node. */
  imposedSize(env: GroupEnv, name: string): number | undefined;
  /** Whether the tenant has more members than this, or gets them when the added nodes join. */
  isOutgrown(env: GroupEnv, name: string, size: number): boolean;
  /** The number of voters that a group of this size can have at present. */
  votersFor(env: GroupEnv, id: TenantId, size: number, group: Members): number;
  /** The size to record for a group that has these voters, and no record yet. Throws RegistryError. */
  sizeToRecord(context: ControlContext, id: TenantId, voters: number): Promise<number> | number;
  /** The voters that a group will have when it has grown from slot 1 to this size. */
  firstVoters(env: GroupEnv, id: TenantId, size: number): number[];
  /** Whether the member has to leave, because its machine does. */
  isAbandoned(env: GroupEnv, id: TenantId, status: GroupStatus, slot: number): boolean;
  /** Throws Unfinished. */
  chooseVoters(round: Round): Promise<Choice>;
  /** Returns a free slot near each damaged learner. Throws Unfinished. */
  chooseSuccessors(
    round: Round,
    damaged: readonly number[],
    voters: readonly number[],
  ): Promise<number[]>;
  readonly roster?: Roster;
  readonly repair?: Repair;
}

export interface PlacingRouting extends Routing<GroupEnv> {
  /** Returns undefined on a standalone server. */
  placer?(env: GroupEnv): Placer | undefined;
}

/** One round of a move. */
export interface Round extends MoveState {
  readonly env: ControlEnv;
  readonly id: TenantId;
  readonly target: MoveTarget;
  readonly view: MoveView;
  readonly size: SizeRule;
  /** The learners that the move may promote or remove. */
  readonly own: readonly number[];
  /** The other learners, which stay. */
  readonly others: readonly number[];
  /** The move's own learners that do not respond, once the move has stalled. */
  readonly stuck: readonly number[];
}

export interface Choice extends Pick<MovePlan, 'voters' | 'renewing'> {
  /** The members that the move has given up. */
  readonly lost: readonly number[];
}

/** Keeps the member list of a cluster's `default` in step with the nodes. Its methods throw Unfinished. */
interface Roster {
  /** Returns true if it has changed the group, so that the plan is out of date. */
  beforeRound(
    context: ControlContext,
    id: TenantId,
    view: MoveView,
    plan: MovePlan,
  ): Promise<boolean>;
  afterResize(context: ControlContext, id: TenantId, name: string): Promise<void>;
}

/** The additional steps of replacing a member whose data is a file on a node. Its methods throw RegistryError. */
interface Repair {
  /** Finds the `missing` members that may be replaced, and the slots that cannot start although their node is up. */
  triage(
    env: ControlEnv,
    id: TenantId,
    status: GroupStatus,
    missing: readonly number[],
  ): Promise<{ readonly awaited: readonly number[]; readonly unstartable: readonly number[] }>;
  /** Prepares the replacement. Returns the reason if it cannot begin, and otherwise null. */
  prepare(context: ControlContext, loss: LostMembers): Promise<string | null>;
  /** Records slots with damaged copies, which a purge has to find. */
  recordCopies(context: ControlContext, id: TenantId, damaged: readonly number[]): Promise<void>;
  /** Calls `wipe` with the recorded slots, and then forgets them. */
  withCopies(
    context: ControlContext,
    id: TenantId,
    wipe: (slots: readonly number[]) => Promise<void>,
  ): Promise<void>;
}

export interface LostMembers {
  readonly id: TenantId;
  readonly status: GroupStatus;
  readonly lost: readonly number[];
  /** The slots whose members report that they are damaged. */
  readonly damaged: readonly number[];
  /** The slots whose node responds, but cannot start their members. */
  readonly unstartable: readonly number[];
}
