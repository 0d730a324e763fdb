/** Decides whether the candidate has done worse than the release. */
import type { Result } from './run.ts';
import type { Scenario } from './scenario.ts';

function differenceOf(before: Result, after: Result): string | undefined {
  if (before.kind !== after.kind && (before.kind === 'hang' || after.kind === 'success'))
    return undefined;
  if (before.kind === 'success' && after.kind !== 'success')
    return `a success became ${after.outcome}`;
  if (before.outcome !== after.outcome) return `${before.outcome} became ${after.outcome}`;
  if (before.state === after.state) return undefined;
  const onlyIn = (a: Result, b: Result) =>
    a.state
      .split('; ')
      .filter((part) => !b.state.split('; ').includes(part))
      .join('; ') || 'nothing';
  return `the state has ${onlyIn(after, before)} instead of ${onlyIn(before, after)}`;
}

/** `isRecordedClient` says whether the second run has used the release's client too. */
export function symptomsOf(
  { step }: Scenario,
  before: Result,
  after: Result,
  isRecordedClient: boolean,
): string[] {
  // Nothing can correct a released client.
  const isExcused = isRecordedClient && before.violation === after.violation;
  const isCorrected = before.violation && !after.violation && after.kind !== 'hang';
  // The release has met no fault in an added step.
  const isComparable = step !== 'added' && !isCorrected;
  return [!isExcused && after.violation, isComparable && differenceOf(before, after)].filter(
    (symptom) => typeof symptom === 'string',
  );
}
