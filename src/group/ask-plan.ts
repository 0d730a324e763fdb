/**
 * Asks the group what a plan says. A request that cannot be sent is refused in the same form as one
 * that a member refuses, so each surface has a single place where it puts refusals into its own
 * words.
 */
import { maxMessageBytes, maxRequestBytes } from '../api/limits.ts';
import { smallAnswerBytes } from '../api/small-answers.ts';
import type { Answer, Ask, Refused } from './answer.ts';
import { hasTerms } from './call.ts';
import { type Deadline, remainingMs } from './deadline.ts';
import { askDirectly } from './direct.ts';
import { patienceMs } from './group.ts';
import type { Plan, Unsendable } from './plan.ts';

/**
 * The longest answer that may share a batch. Member and router hold a whole batch in memory.
 */
const sharedAnswerBytesMax = 16 * 1024;

/** A request with less time goes alone. */
const shortestMs = 2 * patienceMs;

/** On whose behalf, and until when. */
type Asker = Pick<Ask, 'env' | 'tenant' | 'credentials' | 'deadline' | 'keepBatch'>;
type Option = 'withoutCount' | 'terms' | 'via' | 'replyBytesMax' | 'valueBytes' | 'timer';
type More = Partial<Pick<Ask, Option>>;

export async function askPlan(
  { env, tenant, credentials, deadline, keepBatch: keepShared = null }: Asker,
  plan: Plan,
  more: More = {},
  asker = askDirectly,
): Promise<Answer> {
  if (plan.kind === 'refused') return unsent(plan);
  const { kind, op, repeatable = false, answerBytesMax = Number.POSITIVE_INFINITY } = plan;
  const isSmall = answerBytesMax <= sharedAnswerBytesMax;
  const mayShare = isSmall || (kind !== 'write' && answerBytesMax < smallAnswerBytes);
  const keepBatch = mayShare && isUsual(deadline, more) ? keepShared : null;
  const asked = { kind, op, repeatable, answerBytesMax };
  const ask = { env, tenant, credentials, deadline, keepBatch, ...asked, ...more };
  if (keepBatch === null || isSmall) return asker(ask);
  const answer = await asker({ ...ask, replyBytesMax: sharedAnswerBytesMax });
  if (answer.ok || answer.error !== 'ReplyTooLarge') return answer;
  return asker({ ...ask, keepBatch: null });
}

/**
 * A request with terms of its own may wait for long, and the others would wait with it. The leader
 * hears of the deadline of a request that goes alone, and says in time that it is busy.
 */
function isUsual(deadline: Deadline, more: More): boolean {
  const hasOwnTerms = hasTerms(more) || (more.via ?? 'leader') !== 'leader';
  return !hasOwnTerms && remainingMs(deadline) >= shortestMs;
}

function unsent({ error, messageBytes }: Unsendable): Refused {
  const refused = { ok: false, error, outcomeUnknown: false, servedBy: undefined } as const;
  if (messageBytes !== undefined) {
    const detail = `the request has ${messageBytes} bytes; the limit is ${maxMessageBytes}`;
    return { ...refused, detail, messageBytes };
  }
  const detail = error === 'RequestTooLarge' ? `the limit is ${maxRequestBytes} bytes` : '';
  return { ...refused, detail };
}
