/** Words the failure of a write, for all pages and the API reference. */
import { QuorateError } from '../../client/index.ts';
import { RequestError } from './service.ts';

/** Returns whether a write that failed with `error` may still have been applied. */
export function isOutcomeUnknown(error: unknown): boolean {
  if (error instanceof QuorateError) return error.outcome === 'unknown';
  if (!(error instanceof RequestError)) return false;
  const { outcome } = (error.data ?? {}) as { outcome?: string };
  return outcome ? outcome === 'unknown' : error.status === 0 || error.status >= 500;
}

/**
 * `subject` names the write, such as "The revert". `refusal` introduces the cause if the write
 * certainly had no effect, and may be empty.
 */
export function failureText(
  error: unknown,
  subject: string,
  refusal = `${subject} failed`,
): string {
  const summary = isOutcomeUnknown(error) ? `${subject} may or may not have succeeded` : refusal;
  const cause = error instanceof Error ? error.message : String(error);
  return summary ? `${summary}: ${cause}` : cause;
}

/** Rethrows the failure of a read that a write depends on. No write is in doubt then. */
export function asRefusal({ message }: Error): never {
  throw new Error(message);
}
