/** The form of an operation's description, and the values that examples in several files share. */
import type { ProblemCode } from '../../routing/problems.ts';

export interface OperationDoc {
  /** The first sentence is the operation's summary. */
  readonly text: string;
  /** Error codes in addition to those that problems.ts derives from the route. */
  readonly problems?: readonly ProblemCode[];
  /**
   * The operation deletes and overwrites nothing, although it may add to a counter. Any other
   * operation but a GET counts as destructive, and the reference asks before it sends one.
   */
  readonly isHarmless?: true;
  /** The equivalent call of the client library. `db` is the client. */
  readonly client?: string;
  /**
   * The parameter that selects the response's format, if generators assume another one than the
   * server's default. The document marks it as required, so that generated code has to pass it.
   */
  readonly formatChoice?: 'as' | 'accept';
  /** The example's path and query. It defaults to the route's path. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** A JSON value, or the literal body. An upload without a body sends a file. */
  readonly body?: string | object;
  /** The example's status. It defaults to 200. */
  readonly status: number;
  /** A JSON value, or the literal body. Omitted if the response is empty or a file. */
  readonly response?: string | object;
}

/** Keyed by the method and path from the route tables. */
export type Operations = Readonly<
  Record<string, Partial<OperationDoc> & Pick<OperationDoc, 'text'>>
>;

export const group = 'a2eb8fc1a1b84cfc';
export const created_at = '2026-12-22T18:25:54.317Z';
export const expires_at = '2027-01-21T18:25:54.000Z';
export const members = [1, 2, 3];
export const revoked = {
  number: 3,
  time: '2026-12-22T18:25:54.037Z',
  who: 'operator',
  client: '203.0.113.7',
  action: 'token-revoke',
  detail: {},
};

export function eventOf(event: string, data: Readonly<Record<string, unknown>>): string {
  return `id: ${data.revision}\nevent: ${event}\ndata: ${JSON.stringify(data)}\n\n`;
}
