/**
 * Runs a large survey in the registry's leader. It reads about 1 KB for each tenant, in several calls for each
 * page, which would take minutes from another continent.
 */

import { memberPaths, systemTenant } from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { remainingMs, startDeadline, withTimeout } from '../../group/deadline.ts';
import { groupOf } from '../../group/group.ts';
import { memberStub } from '../../group/post.ts';
import type { ControlEnv } from '../env.ts';
import {
  type ControlContext,
  implicitKey,
  prefixEnd,
  RegistryError,
  readPage,
} from '../registry.ts';
import type { UsageContext } from '../with-usage.ts';
import { includesImplicit, keyRangeOf, pageMax } from './records.ts';
import { type Survey, type SurveyQuery, surveyTenants } from './survey.ts';

/** The default timeout of a survey of more than one page, whose CPU time grows with the tenants. */
const largeSurveyMs = 30_000;

interface SurveyRequest extends Required<Pick<ControlContext, 'readsFrom'>> {
  readonly query: SurveyQuery;
  readonly timeoutMs: number;
}

/** Throws RegistryError. */
export async function surveyNearRegistry(base: UsageContext, query: SurveyQuery): Promise<Survey> {
  const { after, end } = keyRangeOf(query);
  const probe = (from: string, to: string) => readPage(base, from, to, pageMax, { keysOnly: true });
  const pages = await Promise.all([
    probe(after(null), end),
    ...(includesImplicit(query) ? [probe(implicitKey(''), prefixEnd(implicitKey('')))] : []),
  ]);
  if (pages.every(({ rows }) => rows.length < pageMax)) return surveyTenants(base, query);
  const { env } = base;
  const deadline = base.deadline.byClient
    ? base.deadline
    : { atMs: steadyMs() + largeSurveyMs, byClient: false };
  // With the probe's revision, the survey sees every change that was acknowledged before this request.
  const readsFrom = { slot: groupOf(systemTenant).hint?.slot ?? 1, minRevision: pages[0].revision };
  const request = { query, readsFrom, timeoutMs: remainingMs(deadline) };
  // Nodes are near each other.
  const survey = env.routing.hasWorkerLimits(env) ? await requestSurvey(env, request) : null;
  return survey ?? surveyTenants({ ...base, deadline }, query);
}

/** Returns null if the member fails. */
function requestSurvey(env: ControlEnv, request: SurveyRequest): Promise<Survey | null> {
  return withTimeout(request.timeoutMs, async () => {
    const stub = memberStub(env, systemTenant, request.readsFrom.slot);
    const response = await stub.fetch(memberPaths.survey, {
      method: 'POST',
      body: JSON.stringify(request),
    });
    const text = await response.text();
    return response.ok ? (JSON.parse(text) as Survey) : null;
  }).catch(() => null);
}

/** The member's side. It runs one survey at a time, which bounds its memory. */
export class SurveyServer {
  private last: Promise<unknown> = Promise.resolve();

  async serve(env: ControlEnv, request: Request): Promise<Response> {
    const { query, readsFrom, timeoutMs } = (await request.json()) as SurveyRequest;
    const context = { env, readsFrom, deadline: startDeadline(timeoutMs, steadyMs()) };
    const survey = this.last.then(() => surveyTenants(context, query));
    this.last = survey.then(
      () => {},
      () => {},
    );
    try {
      return Response.json(await survey);
    } catch (error) {
      if (!(error instanceof RegistryError)) throw error;
      return new Response(error.message, { status: 503 });
    }
  }
}
