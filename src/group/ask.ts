/** Gets one request served by the tenant's group, within its deadline. */
import { steadyMs } from '../api/clock.ts';
import { countedAs } from '../api/counted.ts';
import { greetWithinMs } from '../api/nodes.ts';
import { type Answer, type Ask, refused } from './answer.ts';
import { isCutOff, wasCutOff } from './cut-off.ts';
import { type Deadline, isOver, remainingMs } from './deadline.ts';
import { type Group, groupOf, type Hint } from './group.ts';
import { askNear, type Via } from './nearest.ts';
import { isFull, learnRate, refuseSlowly } from './rate.ts';
import { type InFlight, Search } from './search.ts';

/** `inFlight` is given if the request has already been sent to the leader. */
export async function askGroup(ask: Ask, inFlight?: InFlight): Promise<Answer> {
  const group = groupOf(ask.tenant);
  const counted = countedAs(ask.op);
  if (!inFlight && counted !== null && isFull(group, counted)) return refuseSlowly(ask.deadline);
  const { via = 'leader' } = ask;
  const answer = await (via === 'leader'
    ? askLeader(ask, group, inFlight)
    : askVia(ask, group, via));
  if (answer.ok) return answer;
  if (answer.error === 'TenantDeleted') group.isDeleted = true;
  if (counted !== null) learnRate(group, answer, counted);
  return answer;
}

async function askVia(ask: Ask, group: Group, via: Via | number): Promise<Answer> {
  const startedMs = steadyMs();
  const near = await askNear(ask, group);
  if (near !== 'use-leader') return near;
  if (typeof via === 'number')
    return refused('Stopped', false, `member ${via} cannot serve the request`);
  const answer = await askLeader(ask, group);
  return answer.ok ? { ...answer, membersMs: steadyMs() - startedMs } : answer;
}

async function askLeader(ask: Ask, group: Group, inFlight?: InFlight): Promise<Answer> {
  // Unless other nodes have to be probed, the request is sent in this turn. The simulator relies on
  // that.
  const isDoubtful = !inFlight && (group.hint?.suspect ?? wasCutOff());
  const isHopeless = isDoubtful && hasNoReachableLeader(ask);
  if (isHopeless && (await isHopeless))
    return refused('NoLeader', false, 'all other nodes are unreachable; nothing was proposed');
  return new Search(ask, group, inFlight).answer();
}

/** Only the leader could serve it, and this node cannot reach any. */
function hasNoReachableLeader({ env, tenant, kind, deadline }: Ask): boolean | Promise<boolean> {
  // A shorter request fails as soon by itself.
  if (kind === 'serializable' || remainingMs(deadline) <= greetWithinMs) return false;
  return isCutOff(env, tenant);
}

/** Returns a sender whose first call continues a request that is already in flight. */
export function continuing(inFlight: InFlight): typeof askGroup {
  let isFirst = true;
  return (ask) => {
    if (!isFirst) return askGroup(ask);
    isFirst = false;
    return askGroup({ ...ask, deadline: inFlight.deadline }, inFlight);
  };
}

/** This member led when it last answered, nobody suspects it, and there is time to ask it. */
export function isTrusted({ suspect }: Hint, deadline: Deadline): boolean {
  return !suspect && !isOver(deadline);
}
