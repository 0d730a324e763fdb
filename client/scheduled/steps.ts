/** The calls that one attempt of a transaction schedules, cancels and reads. Its commit carries them as steps. */
import { invalid } from '../errors.ts';
import { fromJson, toJson } from '../procedure/json.ts';
import { readOptions } from '../read-options.ts';
import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import { tooLarge } from '../transaction/commit.ts';
import { tagOf } from '../util/tag.ts';
import { type Duration, msOf } from '../util/time.ts';
import { callIdOf, definitionOf } from './definition.ts';
import type { ScheduledCall, ScheduleOptions } from './types.ts';
import { callOf, type WireCall } from './wire.ts';

/** `NewCall` of src/common/protocol/schemas/schedule.proto. */
interface NewCall {
  readonly isTask: boolean;
  readonly input: string;
  readonly key: string;
  readonly everyMs: number;
  readonly atMs: number;
  readonly afterMs: number;
  readonly keepsExisting: boolean;
}

/** `CallStep` of the same file. */
interface Step {
  readonly function: string;
  readonly id: string;
  readonly action:
    | { readonly case: 'add'; readonly value: NewCall }
    | { readonly case: 'cancel'; readonly value: true }
    | { readonly case: 'expect'; readonly value: number };
}

export type ReadCall = (name: string, id: string) => Promise<WireCall | null>;

const stepsMax = 128;
const inputBytesMax = 8 * 1024;
const everyMsMin = 1_000;
/** This is in 1973, so a smaller time is in seconds. */
const atMsMin = 1e11;
/** An alarm's time must fit into 64 bits, in nanoseconds. */
const aheadMsMax = 100 * 365 * 86_400_000;

// Without one of these options, a call would run at once, or beside the call that it should replace.
const scheduleRules = {
  id: rule.guard(rule.printable),
  after: rule.guard(rule.duration),
  at: rule.guard({
    isValid: (value) =>
      typeof value === 'number' || /^(Date|Temporal\.(Instant|ZonedDateTime))$/.test(tagOf(value)),
    advice: () =>
      'pass a Date, a Temporal.Instant, a Temporal.ZonedDateTime, or milliseconds since the epoch',
  }),
  every: rule.guard(rule.duration),
  ifExists: rule.guard({
    isValid: (value) => value === 'replace' || value === 'keep',
    advice: () => "pass 'replace' or 'keep'",
  }),
} satisfies Rules<ScheduleOptions>;

export class CallSteps {
  private readonly changes: Step[] = [];
  private readonly expected: Step[] = [];
  private readonly stored = new Map<string, Promise<WireCall | null>>();
  private readonly readCall: ReadCall;

  constructor(readCall: ReadCall) {
    this.readCall = readCall;
  }

  /** The steps that compare the calls that were read. */
  get comparisons(): readonly object[] {
    return this.expected;
  }

  get all(): readonly object[] {
    return [...this.expected, ...this.changes];
  }

  schedule(work: unknown, given: unknown, options: ScheduleOptions = {}): void {
    const { name, isTask } = definitionOf('schedule', work);
    const checked = readOptions('schedule', options, scheduleRules);
    const key = crypto.randomUUID();
    const { id = key, ifExists, every } = checked;
    if (checked.id === undefined && (every || ifExists))
      throw invalid(`schedule() needs an "id" with "${every ? 'every' : 'ifExists'}"`);
    const input = toJson(given, `the input of ${name}`, inputBytesMax);
    const value = { isTask, input, key, ...timesOf(checked), keepsExisting: ifExists === 'keep' };
    this.change({ function: name, id: callIdOf('schedule', id), action: { case: 'add', value } });
  }

  cancel(work: unknown, id: unknown): void {
    const { name } = definitionOf('cancel', work);
    const action = { case: 'cancel', value: true } as const;
    this.change({ function: name, id: callIdOf('cancel', id), action });
  }

  /** Returns the call as this attempt's steps so far would leave it. */
  async get(work: unknown, given: unknown): Promise<ScheduledCall | null> {
    const [{ name }, id] = [definitionOf('scheduled', work), callIdOf('scheduled', given)];
    const own = this.changes.filter((step) => step.function === name && step.id === id);
    const wire = await this.read(name, id);
    return own.reduce(callAfter, wire && callOf(wire));
  }

  private read(name: string, id: string): Promise<WireCall | null> {
    const known = this.stored.get(`${name} ${id}`);
    if (known) return known;
    if (this.stored.size === stepsMax)
      throw tooLarge(`a transaction can read ${stepsMax} scheduled calls`);
    const read = this.readCall(name, id).then((wire) => {
      this.expected.push({
        function: name,
        id,
        action: { case: 'expect', value: wire?.version ?? 0 },
      });
      return wire;
    });
    this.stored.set(`${name} ${id}`, read);
    return read;
  }

  private change(step: Step): void {
    if (this.changes.push(step) > stepsMax)
      throw tooLarge(`a transaction can schedule or cancel ${stepsMax} calls`);
  }
}

function timesOf({ at, after, every }: ScheduleOptions) {
  if (at !== undefined && after !== undefined)
    throw invalid('schedule() takes "at" or "after", but not both');
  const everyMs = every === undefined ? 0 : Math.ceil(msOf(every));
  if (every !== undefined && everyMs < everyMsMin)
    throw invalid('schedule() needs an "every" of at least 1s');
  const atMs = Math.ceil(Number(Object(at).epochMilliseconds ?? at ?? 0));
  if (at !== undefined && !(atMs >= atMsMin))
    throw invalid(
      `schedule() needs "at" as a valid Date or in milliseconds, not in seconds, but got ${atMs}`,
    );
  const afterMs = after === undefined ? everyMs : delayMsOf(after);
  if (Math.max(atMs - Date.now(), afterMs, everyMs) > aheadMsMax)
    throw invalid('schedule() needs a time within 100 years');
  return { everyMs, atMs, afterMs };
}

/** A computed delay may be negative, which means at once. */
function delayMsOf(after: Duration): number {
  const ms = Math.ceil(msOf(after.replace(/^-/, '') as Duration));
  return after.startsWith('-') ? 0 : ms;
}

/** This follows `scheduled` (src/kv/commands/call-states.ts). The commit's time is not known yet, so `after` counts from now. */
function callAfter(call: ScheduledCall | null, step: Step): ScheduledCall | null {
  if (step.action.case !== 'add') return null;
  const { isTask, input, everyMs, atMs, afterMs, keepsExisting } = step.action.value;
  const isRunningTask = call?.state === 'running' && call.kind === 'task';
  const kept = keepsExisting && (call?.everyMs || !isRunningTask) ? call : null;
  const isBegunTask = kept?.kind === 'task' && !kept.everyMs && kept.attempts > 0;
  if (kept?.nextAttemptAt && !isBegunTask) return kept;
  const wantedMs = atMs || Date.now() + afterMs;
  if (call && isUnchangedAndDue(call, input, wantedMs, everyMs)) return call;
  const firstMs = everyMs ? firstPeriodOf(wantedMs, everyMs, call) : wantedMs;
  const dueAt = (!everyMs && kept?.nextAttemptAt) || new Date(firstMs);
  return {
    function: step.function,
    id: step.id,
    kind: isTask ? 'task' : 'procedure',
    state: 'waiting',
    input: fromJson(input),
    scheduledAt: new Date(Math.min(firstMs, Number(dueAt))),
    nextAttemptAt: dueAt,
    everyMs: everyMs || null,
    attempts: 0,
    error: null,
  };
}

function isUnchangedAndDue(
  old: ScheduledCall,
  input: string,
  atMs: number,
  everyMs: number,
): boolean {
  const isInPhase = old.everyMs === everyMs && (Number(old.scheduledAt) - atMs) % everyMs === 0;
  const isDue =
    old.state === 'running' || old.attempts > 0 || Number(old.nextAttemptAt) <= Date.now();
  if (!isInPhase || !isDue || atMs > Date.now()) return false;
  return JSON.stringify(old.input) === JSON.stringify(fromJson(input));
}

function firstPeriodOf(wantedMs: number, everyMs: number, old: ScheduledCall | null): number {
  const now = Date.now();
  if (wantedMs > now) return wantedMs;
  const currentMs = now - ((now - wantedMs) % everyMs);
  if (old?.everyMs !== everyMs) return currentMs;
  const hasBegun = old.kind === 'task' && (old.state === 'running' || old.attempts > 0);
  const nextMs = Number(old.scheduledAt) + (hasBegun || old.state === 'failed' ? everyMs : 0);
  return nextMs === currentMs + everyMs ? nextMs : currentMs;
}
