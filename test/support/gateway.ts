/**
 * A client for black-box tests, which uses etcd's JSON gateway over keep-alive connections, and
 * /v1/status. It never retries, because the tests need the outcome of each request.
 */
import { Agent, request } from 'node:http';
import type { MemberStatus } from '../../src/common/protocol/member.ts';
import { type HttpResponse, readResponse } from './http-response.ts';

export interface KeyValue {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly modRevision: number;
}

/** A write is either acknowledged with its revision, or has failed with an unknown outcome. */
export type WriteOutcome =
  | { readonly acknowledged: true; readonly revision: number }
  | { readonly acknowledged: false; readonly reason: string };

export interface RangeQuery {
  readonly key: Bytes;
  /** The exclusive end of the range. If it is omitted, only `key` is read. */
  readonly end?: Bytes;
  readonly revision?: number;
  readonly limit?: number;
  readonly countOnly?: boolean;
}

export interface RangeResult {
  readonly revision: number;
  readonly kvs: readonly KeyValue[];
  readonly count: number;
  readonly more: boolean;
}

export interface GroupStatus {
  readonly tenant: string;
  readonly leader: number | null;
  readonly members: readonly MemberStatus[];
}

type Bytes = string | Buffer;

const requestTimeoutMs = 30_000;
/**
 * A connection that has been idle this long is not used again. workerd closes one after 15 s without a request
 * (the header timeout of its HTTP server), and a request that meets the closing ends with "socket hang up".
 */
const idleConnectionMs = 5_000;

export class Gateway {
  private readonly agent = new Agent({ keepAlive: true, timeout: idleConnectionMs });
  readonly url: string;
  private readonly base: URL;
  private readonly tenantPath: string;

  constructor(url: string, tenant?: string) {
    this.url = url;
    this.base = new URL(url);
    this.tenantPath = tenant === undefined ? this.base.pathname.replace(/\/$/, '') : `/t/${tenant}`;
  }

  close(): void {
    this.agent.destroy();
  }

  /** Rejects when the connection breaks. */
  send(
    method: string,
    path: string,
    body: Bytes | null = null,
    headers: Readonly<Record<string, string>> = {},
  ): Promise<HttpResponse> {
    const outgoing = request({
      host: this.base.hostname,
      port: this.base.port,
      method,
      path: this.tenantPath + path,
      agent: this.agent,
      headers: {
        ...headers,
        ...(body === null ? {} : { 'Content-Length': Buffer.byteLength(body) }),
      },
      signal: AbortSignal.timeout(requestTimeoutMs),
    });
    outgoing.end(body ?? undefined);
    return readResponse(outgoing);
  }

  async put(key: Bytes, value: Bytes): Promise<WriteOutcome> {
    return this.write('/v3/kv/put', { key: base64(key), value: base64(value) });
  }

  /** Puts all pairs in one transaction, and so at one revision. */
  async putAll(pairs: readonly (readonly [Bytes, Bytes])[]): Promise<WriteOutcome> {
    const success = pairs.map(([key, value]) => ({
      requestPut: { key: base64(key), value: base64(value) },
    }));
    return this.write('/v3/kv/txn', { success });
  }

  async delete(key: Bytes): Promise<WriteOutcome> {
    return this.write('/v3/kv/deleterange', { key: base64(key) });
  }

  /** Throws if the request fails. */
  async range(query: RangeQuery): Promise<RangeResult> {
    const body = JSON.stringify(rangeRequest(query));
    const response = await this.send('POST', '/v3/kv/range', body);
    return parseRange(parseOk(response));
  }

  /** Reads several ranges at one revision. Throws if the request fails. */
  async ranges(queries: readonly RangeQuery[]): Promise<RangeResult[]> {
    const success = queries.map((query) => ({ requestRange: rangeRequest(query) }));
    const response = await this.send('POST', '/v3/kv/txn', JSON.stringify({ success }));
    const { header, responses } = parseOk(response) as {
      header: object;
      responses: { response_range: object }[];
    };
    return responses.map(({ response_range }) => parseRange({ header, ...response_range }));
  }

  /** Every key that starts with `prefix`, read in pages at one revision. */
  async all(prefix: Bytes, pageSize = 1_000, revision = 0): Promise<KeyValue[]> {
    const found: KeyValue[] = [];
    const end = prefixEnd(prefix);
    let at = revision;
    for (let key = Buffer.from(prefix); ; key = keyAfter(found)) {
      const page = await this.range({ key, end, revision: at, limit: pageSize });
      if (at === 0) at = page.revision;
      found.push(...page.kvs);
      if (!page.more) return found;
    }
  }

  /** Also accepts the 503 response of a group without a leader. */
  async status(): Promise<GroupStatus> {
    const response = await this.send('GET', '/v1/status');
    return parseOk(
      response.status === 503 ? { ...response, status: 200 } : response,
    ) as GroupStatus;
  }

  private async write(path: string, body: object): Promise<WriteOutcome> {
    try {
      const response = await this.send('POST', path, JSON.stringify(body));
      if (response.status !== 200) {
        return { acknowledged: false, reason: `${response.status} ${response.text.trim()}` };
      }
      const { header } = JSON.parse(response.text) as { header: { revision: string } };
      return { acknowledged: true, revision: Number(header.revision) };
    } catch (error) {
      return { acknowledged: false, reason: String(error) };
    }
  }
}

/** The smallest key that is larger than every key with that prefix (none may be all 0xff). */
export function prefixEnd(prefix: Bytes): Buffer {
  const end = Buffer.from(prefix);
  end[end.length - 1] = (end.at(-1) ?? 0) + 1;
  return end;
}

function keyAfter(found: readonly KeyValue[]): Buffer {
  const last = found.at(-1);
  if (last === undefined) throw new Error('an empty page says that there is more');
  return Buffer.concat([last.key, Buffer.of(0)]);
}

function rangeRequest(query: RangeQuery): object {
  return {
    key: base64(query.key),
    ...(query.end === undefined ? {} : { rangeEnd: base64(query.end) }),
    ...(query.revision === undefined ? {} : { revision: String(query.revision) }),
    ...(query.limit === undefined ? {} : { limit: String(query.limit) }),
    ...(query.countOnly === undefined ? {} : { countOnly: query.countOnly }),
  };
}

function parseRange(body: unknown): RangeResult {
  const json = body as {
    header: { revision: string };
    kvs?: { key: string; value?: string; mod_revision: string }[];
    count?: string;
    more?: boolean;
  };
  return {
    revision: Number(json.header.revision),
    count: Number(json.count ?? 0),
    more: json.more ?? false,
    kvs: (json.kvs ?? []).map(({ key, value, mod_revision }) => ({
      key: Buffer.from(key, 'base64'),
      value: Buffer.from(value ?? '', 'base64'),
      modRevision: Number(mod_revision),
    })),
  };
}

function parseOk(response: HttpResponse): unknown {
  if (response.status !== 200) throw new Error(`answered ${response.status}: ${response.text}`);
  return JSON.parse(response.text);
}

function base64(bytes: Bytes): string {
  return Buffer.from(bytes).toString('base64');
}
