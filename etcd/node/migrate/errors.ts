/** The errors that `quorate migrate` raises itself. Their codes and statuses decide the exit code. */
import { QuorateError } from '../../../client/index.ts';

/** The code of an error after which etcd may recover. */
export const sourceUnavailable = 'source-unavailable';

export function hasCode(error: unknown, code: string): boolean {
  return error instanceof QuorateError && error.code === code;
}

export function refusal(message: string, code = 'migration-refused'): Error {
  return new QuorateError({ code, message, status: 409 });
}

export function notMigrating(name: string): Error {
  return refusal(`${name} is not an unfinished copy of an etcd, so nothing was changed`);
}

export const quorateSourceAdvice =
  'To copy a tenant from another Quorate, stop its writers, save it with `quorate snapshot FILE`, and load it here with `quorate restore FILE`';

export function sourceIsQuorate(name: string): Error {
  return refusal(
    `${name} is a Quorate server, but --from takes etcd's URL. ${quorateSourceAdvice}`,
  );
}

export function unavailable(message: string): Error {
  return new QuorateError({ code: sourceUnavailable, message, retryable: true });
}

export function conflict(name: string, ending = 'unknown'): Error {
  const how = ending === 'unknown' ? 'finished or aborted' : ending;
  const message = `the migration of ${name} was ${how} by another command`;
  return new QuorateError({ code: 'precondition-failed', message, status: 412 });
}

/** The tenant is no longer in the state that this process expects. */
export function isConflict(error: unknown): boolean {
  return hasCode(error, 'precondition-failed');
}
