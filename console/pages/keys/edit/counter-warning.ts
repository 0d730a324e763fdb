import { counterFlaw, isCounterText } from '../../../../src/common/util/counter-text.ts';

/** Warns if a value was a counter, or looks like one, and cannot be incremented. */
export function counterWarning(text: string, before = ''): string | null {
  const mayBeCounter = isCounterText(before) || isCounterText(text.trim());
  if (!mayBeCounter || isCounterText(text)) return null;
  return `The value ${counterFlaw(text)}, so increments of this key will fail. You can still save it.`;
}
