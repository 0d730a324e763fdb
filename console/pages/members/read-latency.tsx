/** Measures the latency of a read from this browser, and breaks it down by stage. */
import type { JSX } from 'preact';
import type { KeyRange } from '../../core/caller.ts';
import { baseOf, token } from '../../core/service.ts';
import { useQuery } from '../../shared/query.tsx';
import { keyScopeOf } from '../keys/state/key-scope.ts';

interface Leg {
  readonly name: string;
  readonly ms: number;
}

/** The first read may open a connection, and a single sample is unreliable. */
const readsMeasured = 4;

interface ReadLatencyProps {
  readonly tenant: string;
  /** A key range that the user may read. */
  readonly range: KeyRange;
}

export function ReadLatency({ tenant, range }: ReadLatencyProps): JSX.Element | null {
  const url = `${baseOf(tenant)}/v1/kv?${keyScopeOf(range).query}&limit=1&keys_only=1`;
  const { data: legs, fault, refetch } = useQuery((signal) => measure(url, signal), [url]);
  if (!legs?.length) return null;
  const all = legs.reduce((sum, { ms }) => sum + ms, 0);
  const before = (index: number) => legs.slice(0, index).reduce((sum, { ms }) => sum + ms, 0);
  const share = (ms: number) => `${all ? (ms / all) * 100 : 0}%`;
  return (
    <section class="members-more">
      <h1>Read latency: {formatMs(all)}</h1>
      <p class="lead">
        Measured from this browser.{' '}
        <button type="button" class="link" onClick={refetch}>
          Measure again
        </button>
      </p>
      {fault && (
        <p class="fault" role="alert">
          The last measurement failed, so these numbers are from an earlier one.
        </p>
      )}
      {legs.map(({ name, ms }, index) => (
        <div class="members-leg" key={name}>
          <span>{name}</span>
          <i class="members-lane">
            <i style={{ left: share(before(index)), width: share(ms) }} />
          </i>
          <span class="number">{formatMs(ms)}</span>
        </div>
      ))}
    </section>
  );
}

const formatMs = (ms: number): string => (ms < 1 ? '<1 ms' : `${Math.round(ms)} ms`);

async function measure(url: string, signal: AbortSignal): Promise<Leg[]> {
  const reads: { readonly allMs: number; readonly timing: string }[] = [];
  const headers = token.peek() ? { authorization: `Bearer ${token.peek()}` } : {};
  for (let read = 0; read < readsMeasured; read++) {
    const sentMs = performance.now();
    const response = await fetch(url, { headers, signal });
    await response.arrayBuffer();
    if (!response.ok) throw new Error(`The read returned ${response.status}.`);
    const allMs = performance.now() - sentMs;
    reads.push({ allMs, timing: response.headers.get('server-timing') ?? '' });
  }
  const [, ...warm] = reads;
  const median = warm.sort((a, b) => a.allMs - b.allMs)[Math.floor(warm.length / 2)];
  if (!median) return [];
  const part = (name: string) =>
    Number(new RegExp(`\\b(?:${name});dur=([\\d.]+)`).exec(median.timing)?.[1] ?? 0);
  const [router, member, majority] = [part('edge'), part('leader|member'), part('quorum')];
  return [
    { name: 'Browser to service', ms: Math.max(0, median.allMs - router - member) },
    { name: 'Router', ms: router },
    { name: 'Router to leader', ms: Math.max(0, member - majority) },
    { name: 'Quorum confirmation', ms: majority },
  ];
}
