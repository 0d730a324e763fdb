/**
 * Sends nearly every request straight to the last known leader.
 *
 * If no leader is known, or the reply is not the expected one, the search takes over (search.ts).
 * It continues the request in flight, so it never sends a write again (consensus-rules.md 1).
 */
import { steadyMs } from '../api/clock.ts';
import { countedAs } from '../api/counted.ts';
import type { Server } from '../api/gen/member_pb.js';
import type { Answer, Ask } from './answer.ts';
import { askGroup, continuing, isTrusted } from './ask.ts';
import { type MemberAnswer, send } from './call.ts';
import { counters } from './counters.ts';
import { type Deadline, isOver, remainingMs } from './deadline.ts';
import { type Group, groupOf, type Hint, noteServed } from './group.ts';
import { isFull } from './rate.ts';
import { RequestTimer } from './request-timer.ts';
import { pingAfterMs } from './silence.ts';

export async function askDirectly(ask: Ask): Promise<Answer> {
  const { env, tenant, op, deadline, timer = new RequestTimer() } = ask;
  const group = groupOf(tenant);
  const { hint } = group;
  if (hint === null || !isDirect(ask, group, hint)) {
    timer.stop();
    return askGroup(ask);
  }
  counters.attempts += 1;
  const startedMs = steadyMs();
  const { place } = hint;
  const asked = env.followed?.ask(place, op.case, startedMs);
  const timeoutMs = deadline.atMs - startedMs;
  const coming = send({ ...ask, place, timeoutMs });
  const first = await timer.wait(Math.min(pingAfterMs, timeoutMs), coming);
  const nowMs = steadyMs();
  if (first?.kind === 'response') {
    noteServed(group, place);
    const { response, servedBy } = first;
    asked?.heard(first);
    if (isAsHinted(servedBy, group, hint))
      return { ok: true, response, servedBy, membersMs: nowMs - startedMs };
  }
  const answer = first ? Promise.resolve(first) : lateAnswer(timer, deadline, coming);
  if (asked) void answer.then((said) => asked.heard(said));
  return continuing({ hint, deadline, startedMs, answer })(ask);
}

function isDirect({ env, kind, op, deadline, repeatable, via }: Ask, group: Group, hint: Hint) {
  // The search counts the copies of a write that may be repeated, and knows the other members.
  if (kind === 'serializable' || repeatable || (via ?? 'leader') !== 'leader') return false;
  // The search also records the spans of a sampled request.
  if (env.followed?.isSampled || !isTrusted(hint, deadline)) return false;
  const counted = countedAs(op);
  return counted === null || !isFull(group, counted);
}

/** The reply confirms the leader hint. */
function isAsHinted(servedBy: Server | undefined, group: Group, hint: Hint): boolean {
  const isLeader = servedBy?.role === 'leader' && servedBy.place === hint.place;
  return isLeader && group.hint === hint && servedBy.term === hint.term;
}

async function lateAnswer(
  timer: NonNullable<Ask['timer']>,
  deadline: Deadline,
  coming: Promise<MemberAnswer>,
): Promise<MemberAnswer> {
  const answer = isOver(deadline) ? null : await timer.wait(remainingMs(deadline), coming);
  return answer ?? { kind: 'timeout', reason: 'no response before the deadline' };
}
