/**
 * The recorded conversation with a real etcd 3.5.30 (exchanges.jsonl), with one exchange per line.
 *
 * Each exchange builds on the earlier ones, so all are sent in order to a fresh server. `response`
 * is the recorded response. An exchange is sent but not compared if it is `withheld` (its response
 * is kept elsewhere) or `nondeterministic` (real servers respond in several ways).
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

export type Json = null | boolean | number | string | Json[] | { [key: string]: Json };
export type JsonObject = { [key: string]: Json };

export interface ExchangeResult {
  readonly status: number | null;
  readonly response: Json;
}

export interface Exchange extends Partial<ExchangeResult> {
  readonly name: string;
  /**
   * The default, `req`, is one request and its response. The other values are stream operations and
   * waits.
   */
  readonly op?: 'req' | 'open' | 'wait' | 'close' | 'ws' | 'sleep';
  readonly method: string;
  /** Sent verbatim, including dots and percent signs. */
  readonly path: string;
  readonly body: Json;
  /** A string that is sent instead of `body`. `body_b64` is the same in base64. */
  readonly raw_body?: string;
  readonly body_b64?: string;
  /** Field `field` of the body is base64 of `n` times `byte`. */
  readonly body_gen?: { readonly field: string; readonly byte: string; readonly n: number };
  readonly headers?: Readonly<Record<string, string>>;
  /** The variables to capture from the response, by dotted path. */
  readonly capture?: Readonly<Record<string, string>>;
  /**
   * The name of a stream. `send` is sent on it, `count` messages are expected, and reading then
   * continues for `quiet` seconds.
   */
  readonly id?: string;
  readonly send?: string;
  readonly count?: number;
  readonly quiet?: number;
  /** Seconds. */
  readonly timeout?: number;
  /** Set for a large response, of which only the shape was recorded. */
  readonly no_body_len?: boolean;
  /** The keys of this response that differ from run to run. */
  readonly volatile?: readonly string[];
  /**
   * Other correct responses: those of another etcd version, another order of messages that etcd
   * sends in random order, or Quorate's where docs/reference/compatibility.md explains why it is better.
   */
  readonly alternatives?: readonly ExchangeResult[];
  readonly nondeterministic?: boolean;
  readonly withheld?: boolean;
}

/**
 * Returns the exchanges from the one named `from` up to, but excluding, the one named `until`. A
 * null bound is open.
 */
export function loadExchanges(until: string | null, from: string | null = null): Exchange[] {
  const file = join(import.meta.dirname, 'exchanges.jsonl');
  const exchanges = readFileSync(file, 'utf8')
    .split('\n')
    .filter((line) => line.trim() !== '')
    .map((line) => JSON.parse(line) as Exchange);
  const indexOf = (name: string) => {
    const index = exchanges.findIndex((exchange) => exchange.name === name);
    if (index < 0) throw new Error(`no exchange is named ${name}`);
    return index;
  };
  return exchanges.slice(
    from === null ? 0 : indexOf(from),
    until === null ? exchanges.length : indexOf(until),
  );
}

/**
 * Returns the revision in the recorded response's header, or 1 if it has none, as in the Cluster
 * API.
 */
export function revisionOf({ response }: Exchange): number {
  const { header } = (response ?? {}) as { header?: { revision?: string } };
  return Number(header?.revision ?? 1);
}

/** `txn-nested-put` belongs to `txn`. */
export function groupOf(exchange: Exchange): string {
  return exchange.name.split('-', 1)[0] ?? exchange.name;
}
