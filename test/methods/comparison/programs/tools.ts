import type { Client, ConnectOptions, Service } from '../../../../client/index.ts';
import type { Library } from '../../../support/released-client.ts';
import type { Target } from '../effects.ts';
import type { Http } from '../http.ts';
import type { Past } from '../past.ts';
import type { Choices } from '../scenario.ts';

/** The tenant starts with `k` and `gone` set to 0, and with three keys under `c/`. */
export interface Tools {
  readonly db: Client;
  readonly http: Http;
  readonly library: Library;
  readonly service: Service;
  readonly past: Past;
  connect(options?: ConnectOptions): Client;
  admin(): ReturnType<Library['connectAdmin']>;
  /** Chooses by the condition `size`. */
  sized<T>(small: T, large: T): T;
  /** Marks the call that must change its target at most once, and report the truth about that. */
  write<T>(call: Promise<T>, target?: Target): Promise<T>;
  /** Another client writes the keys `~/0`, `~/1` and so on, which the final state omits. */
  given(count: number, value?: string): Promise<void>;
  /** An outside effect that must happen at most once. */
  work(): Promise<string>;
  /** Another client sets `c/a` to 5 and then to 6. */
  change(): Promise<void>;
}

/** The result must contain no revision, ID or time. */
export type Run = (tools: Tools) => Promise<unknown>;

export interface Program {
  readonly run: Run;
  /** Narrows the conditions. The first values must let the program succeed. */
  readonly only?: Choices;
  /** Holds what the program wants until `hold` returns. Any other rival writes `k` just after the program has used it. */
  readonly rival?: (db: Client, hold: () => Promise<unknown>) => Promise<unknown>;
}

export const group = (
  shared: Omit<Program, 'run'>,
  runs: Record<string, Run>,
): Record<string, Program> =>
  Object.fromEntries(Object.entries(runs).map(([name, run]) => [name, { ...shared, run }]));

export const nothing = () => {};
