/** How an attempt has ended, and what an error or a result of the application's function means. README.md has a table. */

export type Ending = { readonly type: 'succeeded' | 'postponed' | 'blocked' } | Failure;

export interface Failure {
  readonly type: 'failed' | 'rejected' | 'unclear' | 'interrupted';
  /** The message that the call stores. */
  readonly error: string;
  /** What the function has thrown. Only the log shows it. */
  readonly cause?: unknown;
}

const errorLengthMax = 500;
/** Causes and results are searched to this depth, because they may be circular. */
const depthMax = 4;

export const isFailure = (ending: Ending): ending is Failure =>
  ending.type !== 'succeeded' && ending.type !== 'postponed' && ending.type !== 'blocked';

export const interruption: Failure = {
  type: 'interrupted',
  error: 'the attempt was interrupted by a crash, a restart or a change of leader',
};

/** The error of a call whose commit a full tenant has refused. */
export const blockedError = 'it is waiting, because the tenant is full';

export function failureOf(cause: unknown): Failure {
  try {
    return {
      type: isPermanent(cause) ? 'rejected' : 'failed',
      error: stored(textOf(cause)),
      cause,
    };
  } catch {
    return {
      type: 'failed',
      error: 'it threw a value that cannot be converted to a string',
      cause,
    };
  }
}

/** Many libraries return a failure instead of throwing it, and a short task simply returns their result. */
export function endingOfResult(result: unknown): Ending {
  if (result instanceof Error) return failureOf(result);
  const [failure] = failuresIn(result, 0);
  if (failure === undefined) return { type: 'succeeded' };
  if (result instanceof Response && !isRedirect(result)) return failureOf(`it returned ${failure}`);
  const error = `it returned a failure, and is not retried; throw an error to retry it, or return nothing if it has succeeded. The failure is ${failure}`;
  return { type: 'unclear', error: stored(error) };
}

function failuresIn(value: unknown, depth: number): string[] {
  if (value instanceof Response) {
    const { ok, status, body } = value;
    // An unread body would keep its connection open.
    body?.cancel().catch(() => {});
    // These two show that the server has done its work, or that there was none.
    return ok || status === 303 || status === 304 ? [] : [textOfResponse(value)];
  }
  if (value instanceof Error) return [failureOf(value).error];
  if (typeof value !== 'object' || value === null || depth === depthMax) return [];
  if (Array.isArray(value)) return value.flatMap((item) => failuresIn(item, depth + 1));
  const { status, reason, value: inner, error } = value as Record<string, unknown>;
  if (status === 'rejected' && 'reason' in value) return [failureOf(reason).error];
  if (error) return [failureOf(error).error];
  return status === 'fulfilled' ? failuresIn(inner, depth + 1) : [];
}

const isRedirect = ({ status }: Response) => status >= 300 && status < 400;
const textOfResponse = ({ status }: Response) => `a response with the status ${status}`;
const stored = (text: string) => text.slice(0, errorLengthMax).toWellFormed();

/** The client's class has the symbol. Workflows' class has only its name, and an instance can have another. */
function isPermanent(error: unknown): boolean {
  const name = 'NonRetryableError';
  for (let each = Object(error); each; each = Object.getPrototypeOf(each))
    if (each.constructor?.name === name) return true;
  return Symbol.for('quorate.nonRetryable') in Object(error) || Object(error).name === name;
}

function textOf(error: unknown, depth = 0): string {
  if (error instanceof Response) return `${depth ? '' : 'it threw '}${textOfResponse(error)}`;
  if (error instanceof Error) {
    const errors: unknown[] = error instanceof AggregateError ? error.errors : [];
    const causes = error.cause === undefined ? errors : [...errors, error.cause];
    const texts = depth < depthMax ? causes.map((cause) => textOf(cause, depth + 1)) : [];
    return texts.length > 0 ? `${error} (caused by ${texts.join('; ')})` : String(error);
  }
  const text =
    typeof error === 'object' && error ? (jsonOf(error) ?? Object(error).message) : error;
  return String(text ?? 'it threw a value that is not an Error');
}

/** Returns null if the object has no fields, or is circular. */
function jsonOf(object: object): string | null {
  try {
    return Object.keys(object).length > 0 ? JSON.stringify(object) : null;
  } catch {
    return null;
  }
}
