/**
 * The commands and read points that clients wait for. Each is settled once, by its result or by its
 * deadline, whichever comes first.
 */
import type { CommandResult, StateMachine } from '../../kv/state-machine.ts';
import type { RaftCore } from '../../raft/core.ts';
import type { Counters } from '../counters.ts';
import type { CommandOrigin, ProposeOutcome, ReadOutcome } from '../local-member.ts';
import type { Clock } from '../platform.ts';
import type { WriteRefusal } from '../write-refusals.ts';
import type { Proposal, ProposalOutcome, Proposals } from './proposals.ts';
import type { PendingRead, ReadQueue } from './reads.ts';
import type { Waiters } from './waiting.ts';

/** The member that serves the requests. */
interface Member {
  readonly core: Pick<RaftCore, 'role'>;
  readonly machine: Pick<StateMachine, 'keptValues'>;
  /** Whether this member can apply the committed entries. */
  readonly canServe: boolean;
  /** Whether this member has stopped, and takes no more turns. */
  readonly isStopped: boolean;
  /** The reason why nothing can be written now, if any. */
  readonly refusal: WriteRefusal | null;
  /** Whether this member is the leader, or knows the leader. */
  readonly mayRead: boolean;
  /** Called when a request has been queued. More may follow within the same event. */
  onEnqueued(): void;
}

interface Queues {
  readonly waiters: Waiters;
  readonly proposals: Proposals;
  readonly reads: ReadQueue;
}

export class Requests {
  private readonly member: Member;
  private readonly platform: Clock;
  private readonly counters: Counters;
  readonly waiters: Waiters;
  private readonly proposals: Proposals;
  private readonly reads: ReadQueue;

  constructor(member: Member, platform: Clock, counters: Counters, queues: Queues) {
    this.member = member;
    this.platform = platform;
    this.counters = counters;
    this.waiters = queues.waiters;
    this.proposals = queues.proposals;
    this.reads = queues.reads;
  }

  /**
   * A stopped member may still consider itself the leader, but its queue would never be flushed.
   */
  get mayLead(): boolean {
    return this.member.core.role === 'leader' && !this.member.isStopped;
  }

  /**
   * Replicates one command. Resolves when the command is applied here, or when its deadline has
   * passed.
   */
  propose(
    command: Uint8Array,
    deadline: number,
    versions: number,
    sender: CommandOrigin,
  ): Promise<ProposeOutcome> {
    return new Promise((resolve) => {
      const waiter = {
        deadline,
        expire: () => {
          if (!proposal.proposed) this.proposals.withdraw(proposal);
          resolve(proposal.proposed ? { type: 'unknown' } : { type: 'refused', error: 'Timeout' });
        },
      };
      const proposal: Proposal = {
        command,
        versions,
        sender,
        kept: this.member.machine.keptValues(command),
        queuedAt: this.platform.now(),
        proposed: false,
        settle: (outcome) => {
          this.waiters.remove(waiter);
          resolve(toProposeOutcome(outcome));
        },
      };
      if (!this.member.canServe) resolve({ type: 'refused', error: 'NotCapable' });
      else if (!this.mayLead) resolve({ type: 'notProposed' });
      else if (this.member.refusal) resolve({ type: 'refused', error: this.member.refusal });
      else if (!this.proposals.enqueue(proposal))
        resolve({ type: 'refused', error: 'TooManyRequests' });
      else {
        this.counters.proposals += 1;
        this.waiters.add(waiter);
        this.member.onEnqueued();
      }
    });
  }

  /**
   * Resolves to 'ready' when the local state includes everything that was acknowledged before the
   * call. Must be called in an event that arrived at this instance (docs/decisions/host.md).
   */
  readPoint(deadline: number): Promise<ReadOutcome> {
    return new Promise((resolve) => this.beginRead(deadline, resolve));
  }

  /** Like `readPoint`, but `settle` is called within the turn that knows the outcome. */
  beginRead(deadline: number, settle: (outcome: ReadOutcome) => void): void {
    const waiter = {
      deadline,
      expire: () => {
        this.reads.withdraw(read);
        this.counters.totals.failedReads += 1;
        settle('timeout');
      },
    };
    const read: PendingRead = {
      queuedAt: this.platform.now(),
      settle: (outcome) => {
        this.waiters.remove(waiter);
        settle(outcome);
      },
    };
    if (!this.member.mayRead) settle('notLeader');
    else if (!this.reads.enqueue(read)) settle('overloaded');
    else {
      this.counters.reads += 1;
      this.waiters.add(waiter);
      this.member.onEnqueued();
    }
  }
}

function toProposeOutcome(outcome: ProposalOutcome): ProposeOutcome {
  if (outcome.type !== 'applied') return outcome;
  const result = outcome.results[outcome.at] as CommandResult | undefined;
  // The command is committed, but this member could not apply it. Others may have.
  const { queueMs, applyMs } = outcome;
  return result ? { type: 'applied', result, queueMs, applyMs } : { type: 'unknown' };
}
