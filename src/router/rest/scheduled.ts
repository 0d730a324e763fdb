/** /v1/scheduled: lists, retries, cancels and resumes scheduled calls. No route here can add one. */
import { create, type MessageInitShape } from '@bufbuild/protobuf';
import * as v from 'valibot';
import { IncrementsSchema } from '../../common/gen/increment_pb.js';
import {
  type CallPage,
  CallPageSchema,
  type CallStepSchema,
  type ListCallsSchema,
  type ListedCall,
} from '../../common/gen/schedule_pb.js';
import { callIdPattern, functionNamePattern } from '../../common/protocol/scheduled.ts';
import { type IdempotencyMark, prepareRead } from '../../group/prepare.ts';
import { type Call, json, sendRequest } from '../routing/call.ts';
import { flag, integer, type QueryOf, text, timeout } from '../routing/params.ts';
import { Refusal } from '../routing/problems.ts';
import { requestObject } from '../routing/request-object.ts';
import { idempotencyMarkOf } from './keys/idempotency.ts';
import { sendIncrements } from './keys/increment.ts';

type Step = MessageInitShape<typeof CallStepSchema>;

const limitMax = 200;
export const scheduledQuery = {
  function: text,
  id: text,
  failed: flag,
  limit: integer(1, limitMax),
  cursor: text,
  timeout,
};

export const callIdFields = {
  function: v.pipe(v.string(), v.regex(functionNamePattern, 'is not the name of a function')),
  id: v.pipe(
    v.string(),
    v.check(
      (id) => callIdPattern.test(id),
      'must have 1 to 256 characters, and no control character',
    ),
  ),
};
export const callIdBody = requestObject({
  ...callIdFields,
  version: v.optional(v.pipe(v.number(), v.safeInteger(), v.minValue(1))),
});

export async function listCalls(
  call: Call,
  { function: name, id, failed, limit, cursor }: QueryOf<typeof scheduledQuery>,
): Promise<Response> {
  if (name !== null && !functionNamePattern.test(name))
    throw new Refusal('bad-request', 'function is not the name of a function');
  if (id !== null && (name === null || id === ''))
    throw new Refusal('bad-request', 'id must not be empty, and needs function');
  const filter = { function: name ?? '', id: id ?? '', onlyFailed: failed };
  const page = await readPage(call, { ...filter, from: cursor ?? '', limit: limit ?? limitMax });
  const body = { calls: page.calls.map(callJson), held: page.held, next_cursor: page.next || null };
  return json(body, { 'cache-control': 'no-store, no-transform' });
}

export async function changeCall(
  call: Call,
  action: 'retry' | 'cancel',
  { version, ...id }: v.InferOutput<typeof callIdBody>,
  bodyText: string,
): Promise<Response> {
  const mark = await idempotencyMarkOf(call, bodyText);
  // A tenant that has never scheduled a call has none to change, so it needs no write.
  const { home } = await readPage(call, {});
  if (!home) return json({ changed: false });
  const steps: Step[] = [{ ...id, action: { case: action, value: true } }];
  if (version !== undefined) steps.unshift({ ...id, action: { case: 'expect', value: version } });
  return sendSteps(call, steps, mark).catch((error: unknown) => {
    if (!(error instanceof Refusal) || error.storeError !== 'CallChanged') throw error;
    return json({ changed: false });
  });
}

export async function resumeCalls(call: Call): Promise<Response> {
  const mark = await idempotencyMarkOf(call);
  const { held, here } = await readPage(call, {});
  if (held === 'none' || !here) return json({ changed: false });
  return sendSteps(call, [{ action: { case: 'resume', value: here } }], mark);
}

async function sendSteps(
  call: Call,
  calls: Step[],
  mark: IdempotencyMark | null,
): Promise<Response> {
  const command = create(IncrementsSchema, { txn: {}, calls });
  const { message, headers } = await sendIncrements(call, command, mark);
  return json({ changed: message.changedCalls > 0 }, headers);
}

async function readPage(
  call: Call,
  value: MessageInitShape<typeof ListCallsSchema>,
): Promise<CallPage> {
  const read = prepareRead({ case: 'tenant', value: { query: { case: 'listCalls', value } } });
  return (await sendRequest(call, read, CallPageSchema)).message;
}

const timeOf = (ms: number) => new Date(ms).toJSON() as string | null;

export function callJson({ function: name, id, call, state, version }: ListedCall) {
  const { atMs = 0, dueMs = 0, attempts = 0, error = '', failedAtMs = 0 } = call?.progress ?? {};
  return {
    function: name,
    id,
    kind: call?.isTask ? 'task' : 'procedure',
    state,
    input: inputOf(call?.input ?? ''),
    scheduled_at: timeOf(state === 'failed' ? failedAtMs : atMs),
    next_attempt_at: dueMs > 0 ? timeOf(dueMs) : null,
    every_ms: call?.everyMs || null,
    attempts,
    error: error || null,
    version,
  };
}

/** The string is empty for an undefined input. A malformed one must not keep the other calls from being listed. */
function inputOf(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
