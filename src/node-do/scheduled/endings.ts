/** How an attempt has ended, and what that means for an error or a result of the application's function. */

export type Ending =
  | { readonly type: 'succeeded' }
  /** The attempt has had no effect, for a reason that is not the function's fault. It does not count. */
  | { readonly type: 'postponed' }
  | Failure;

export interface Failure {
  readonly type:
    | 'failed'
    /** The function has thrown a `NonRetryableError`. */
    | 'rejected'
    /** The outcome is unknown, or another call may be at fault. */
    | 'interrupted';
  /** The message that the call stores. */
  readonly error: string;
  /** What the function has thrown. Only the log shows it. */
  readonly cause?: unknown;
}

const errorLengthMax = 500;

export const interruption: Failure = {
  type: 'interrupted',
  error: 'the attempt was interrupted by a crash, a restart or a change of leader',
};

export function failureOf(cause: unknown): Failure {
  const error = textOf(cause).slice(0, errorLengthMax).toWellFormed();
  return { type: isPermanent(cause) ? 'rejected' : 'failed', error, cause };
}

/** `fetch` does not throw for an error status, and a short task simply returns its result. */
export function endingOfResult(result: unknown): Ending {
  if (!(result instanceof Response)) return { type: 'succeeded' };
  const { status, body } = result;
  // An unread body would keep its connection open.
  body?.cancel().catch(() => {});
  if (status >= 200 && status < 400) return { type: 'succeeded' };
  return failureOf(`it returned a response with the status ${status}`);
}

/** The client's class and its subclasses have the symbol. The class of Cloudflare's Workflows has only the name. */
const isPermanent = (error: unknown) =>
  Symbol.for('quorate.nonRetryable') in Object(error) || Object(error).name === 'NonRetryableError';

function textOf(error: unknown): string {
  if (error instanceof Response) return `it threw a response with the status ${error.status}`;
  // Not every object can be converted to a string.
  const text =
    typeof error === 'object' && !(error instanceof Error) ? Object(error).message : error;
  return String(text ?? 'it threw a value that is not an Error');
}
