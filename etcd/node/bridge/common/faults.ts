/** Handles unexpected exceptions. Each one fails the affected call, and never stops the process. */
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import { CallFailed } from './status.ts';

/** Converts any exception to a CallFailed. Other exception types are bugs, and are logged. */
export function failureFrom(error: unknown): CallFailed {
  if (error instanceof CallFailed) return error;
  console.error('quorate bridge: internal error:', error);
  return new CallFailed(GrpcCode.Internal, 'quorate bridge: internal error');
}

/**
 * Wraps a callback of a stream, so that an exception ends the stream. Otherwise its client would
 * wait forever.
 */
export function guarded<Args extends unknown[]>(
  end: (why: CallFailed) => void,
  callback: (...args: Args) => void,
): (...args: Args) => void {
  return (...args) => {
    try {
      callback(...args);
    } catch (error) {
      end(failureFrom(error));
    }
  };
}

/**
 * Keeps the process alive after any other exception, until the returned function is called. The
 * bridge has no state besides its connections, so it can continue to serve the others.
 */
export function logUncaughtExceptions(): () => void {
  const report = (error: unknown) =>
    console.error('quorate bridge: unexpected error while handling a connection:', error);
  process.on('uncaughtException', report);
  return () => process.off('uncaughtException', report);
}
