/**
 * Observes every core: the output of take(), the input of step(), and the start of each read.
 *
 * The real code runs unchanged. This file wraps five methods once, and notifies the current
 * observer.
 */

import { RestartBarrier } from '../../../src/node-do/member/restart-barrier.ts';
import { LocalReads } from '../../../src/node-do/queues/local-reads.ts';
import { RaftCore } from '../../../src/raft/core.ts';
import type { Effects, Message } from '../../../src/raft/types.ts';

export interface CoreObserver {
  took(core: RaftCore, effects: Effects): void;
  steps(core: RaftCore, message: Message): void;
  readBegins(core: RaftCore, id: number): void;
}

interface InstanceObserver extends CoreObserver {
  /** From now on, a member may expose older state than its previous instance did. */
  onBarrierAbandoned(): void;
  /** A member is about to serve a read under its lease. False prevents that. */
  usesLease(isMarked: boolean): boolean;
}

let observer: InstanceObserver | null = null;

export function observeCores(next: InstanceObserver | null): void {
  observer = next;
}

const { take, step, readIndex } = RaftCore.prototype;

const { stopWaiting: giveUp } = RestartBarrier.prototype;

RestartBarrier.prototype.stopWaiting = function (this: RestartBarrier): void {
  observer?.onBarrierAbandoned();
  giveUp.call(this);
};

const { useReadLease } = LocalReads.prototype;

LocalReads.prototype.useReadLease = function (this: LocalReads, routerTimeMs, only): boolean {
  return (
    useReadLease.call(this, routerTimeMs, only) && (observer?.usesLease(only !== null) ?? true)
  );
};

RaftCore.prototype.take = function (this: RaftCore, ...args): Effects {
  const effects = take.apply(this, args);
  observer?.took(this, effects);
  return effects;
};

RaftCore.prototype.step = function (this: RaftCore, message: Message, now: number): void {
  observer?.steps(this, message);
  step.call(this, message, now);
};

RaftCore.prototype.readIndex = function (this: RaftCore, id: number, now: number): boolean {
  observer?.readBegins(this, id);
  return readIndex.call(this, id, now);
};
