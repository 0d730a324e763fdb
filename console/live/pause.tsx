/** Polling keeps a tenant awake, so a page polls only while something is happening. */
import type { JSX } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { isAwake } from '../core/awake.ts';
import { caller } from '../core/caller.ts';
import { clientOf } from '../core/service.ts';
import { keyScopeOf } from '../pages/keys/state/key-scope.ts';
import { formatTimestamp } from '../shared/text.ts';

const quietMs = 30_000;
const unsettledQuietMs = 120_000;
/** Long enough for the members to hibernate between two requests. */
const slowMs = 60_000;

interface Polling {
  readonly tenant: string;
  /** Changes with the tenant's health or membership. */
  readonly state: string;
  /** Changes with each request that the tenant serves. Polling must not change it. */
  readonly traffic: string;
  /**
   * Whether a failure, a move or a suspension is in progress. No write signals the end of these.
   */
  readonly isUnsettled: boolean;
  /** The polling interval, or 0 if the page is not polling. */
  readonly everyMs: number;
}

export interface Pause {
  readonly isPaused: boolean;
  /** The interval to poll at now, or 0. */
  readonly everyMs: number;
  readonly resume: () => void;
}

/** Pauses when nothing changes any more, and resumes on a write or when the user returns. */
export function usePause({ tenant, state, traffic, isUnsettled, everyMs }: Polling): Pause {
  const [isQuiet, setQuiet] = useState(false);
  const [resumes, setResumes] = useState(0);
  const isPaused = isQuiet && everyMs > 0;
  // Opening the watch below counts as traffic, which must not end the pause.
  const seenTraffic = useRef(traffic);
  if (!isPaused) seenTraffic.current = traffic;
  const resume = () => setResumes((count) => count + 1);
  useEffect(() => {
    setQuiet(false);
    if (everyMs === 0) return;
    const timer = setTimeout(() => setQuiet(true), isUnsettled ? unsettledQuietMs : quietMs);
    return () => clearTimeout(timer);
  }, [state, seenTraffic.current, isUnsettled, everyMs, resumes]);
  const isWatching = isPaused && isAwake.value;
  useEffect(() => {
    if (!isWatching) return;
    const controller = new AbortController();
    const { signal } = controller;
    addEventListener('focus', resume, { signal });
    // Members hibernate with a watch open. If the watch fails, the user can still resume.
    for (const range of caller.peek()?.read ?? [])
      void nextWrite(tenant, keyScopeOf(range).range, signal).then(resume, () => {});
    return () => controller.abort();
  }, [tenant, isWatching]);
  return { isPaused, everyMs: isPaused ? (isUnsettled ? slowMs : 0) : everyMs, resume };
}

type Range = ReturnType<typeof keyScopeOf>['range'];

async function nextWrite(tenant: string, range: Range, signal: AbortSignal): Promise<void> {
  for await (const { events } of clientOf(tenant).watch({ ...range, signal }))
    if (events.length > 0) return;
  throw new Error('the watch has ended');
}

/** Shows whether a page is up to date. `atMs`: when its data was loaded. */
export function Freshness(
  props: Pick<Pause, 'isPaused' | 'resume'> & { readonly atMs: number },
): JSX.Element {
  if (!props.isPaused) return <span class="freshness is-polling">Live</span>;
  return (
    <span class="freshness" title={`Last updated ${formatTimestamp(props.atMs)}`}>
      Updates are paused so that the idle tenant can hibernate.{' '}
      <button type="button" class="link" onClick={props.resume}>
        Refresh
      </button>
    </span>
  );
}
