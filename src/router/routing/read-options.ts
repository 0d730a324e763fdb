/**
 * The options of a read: which member serves it, and how consistent and how fresh the data must be.
 * The response headers report what was done (call.ts). An option may be set in the query or in a
 * header. If both are set, they must agree.
 */
import type { ReadFreshness } from '../../group/member-call.ts';
import { type Via, vias } from '../../group/nearest.ts';
import { choice, duration, type QueryOf, revision } from './params.ts';
import { Refusal } from './problems.ts';

export interface ReadOptions extends ReadFreshness {
  readonly serializable: boolean;
  /** Undefined selects the tenant's default. */
  readonly via: Via | undefined;
}

const consistencies = ['linearizable', 'serializable'] as const;
const maxStalenessLargestMs = 24 * 3_600_000;

export const readOptionQuery = {
  consistency: choice(...consistencies),
  max_staleness: duration(maxStalenessLargestMs),
  min_revision: revision,
  via: choice(...vias),
};

export function readOptions(request: Request, query: QueryOf<typeof readOptionQuery>): ReadOptions {
  const byHeader = headerConsistency(request);
  const serializable = queryOrHeader('consistency', query.consistency, byHeader) === 'serializable';
  const maxStalenessMs = query.max_staleness;
  if (maxStalenessMs !== null && !serializable) {
    throw new Refusal('bad-request', 'max_staleness requires consistency=serializable');
  }
  return {
    serializable,
    via: query.via ?? undefined,
    maxStalenessMs,
    minRevision: queryOrHeader('min_revision', query.min_revision, headerMinRevision(request)),
  };
}

/** Makes a replica wait until it has applied `revision`. Null leaves the options unchanged. */
export function notBefore(options: ReadOptions, revision: number | null): ReadOptions {
  if (revision === null) return options;
  return { ...options, minRevision: Math.max(options.minRevision ?? 0, revision) };
}

function queryOrHeader<T>(name: string, byQuery: T | null, byHeader: T | null): T | null {
  if (byQuery !== null && byHeader !== null && byQuery !== byHeader) {
    throw new Refusal('bad-request', `${name} has different values in the query and the header`);
  }
  return byQuery ?? byHeader;
}

function headerConsistency(request: Request): (typeof consistencies)[number] | null {
  const text = request.headers.get('kv-consistency');
  if (text === null) return null;
  const found = consistencies.find((candidate) => candidate === text);
  if (found === undefined) {
    throw new Refusal('bad-request', 'KV-Consistency must be linearizable or serializable');
  }
  return found;
}

function headerMinRevision(request: Request): number | null {
  const text = request.headers.get('kv-min-revision');
  if (text === null) return null;
  const revision = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN;
  if (!(revision >= 1 && revision <= Number.MAX_SAFE_INTEGER)) {
    throw new Refusal('bad-request', 'KV-Min-Revision must be a revision, such as 42');
  }
  return revision;
}
