/** Polls the members for as long as something is happening, because each request wakes them. */

import { useEffect, useState } from 'preact/hooks';
import { baseOf, call, type RequestError, recheckTenant } from '../../core/service.ts';
import { type Pause, usePause } from '../../live/pause.tsx';
import { useQuery } from '../../shared/query.tsx';
import type { Placement } from '../tenants/regions.tsx';
import { changesBetween, type Status, withHistory, withReadiness } from './group.ts';

export interface Sample extends Status {
  readonly atMs: number;
}

export interface MemberEvent {
  readonly atMs: number;
  readonly text: string;
}

interface StatusHistory {
  /** The samples, with the newest last. */
  readonly samples: readonly Sample[];
  /** The changes, with the newest first. */
  readonly changes: readonly MemberEvent[];
  /** Only operators can read it, and only tenants in the registry have one. */
  readonly placement: Placement | null;
}

const settledMs = 3_000;
const unsettledMs = 1_000;
const samplesMax = 60;
const changesMax = 6;

interface PolledStatus extends StatusHistory {
  readonly pause: Pause;
  readonly fault: RequestError | null;
  readonly refetch: () => void;
}

/** `recordUrl` is the tenant's URL in the admin API, or null if the user may not read it. */
export function useStatus(tenant: string, recordUrl: string | null): PolledStatus {
  const [observed, setObserved] = useState<StatusHistory>({
    samples: [],
    changes: [],
    placement: null,
  });
  const members = observed.samples.at(-1)?.members ?? [];
  const isUnsettled =
    observed.placement?.move !== undefined ||
    members.some(({ health }) => health !== 'ok' && health !== 'ready');
  const shape = members.map(({ place, role, health }) => [place, role, health]).join();
  // This excludes `reads`, because verifying this page's token counts as a read.
  const traffic = members.map(({ revision, counters }) => [revision, counters?.served]).join();
  const pause = usePause({
    tenant,
    isUnsettled,
    everyMs: isUnsettled ? unsettledMs : settledMs,
    state: `${shape} ${observed.placement?.move?.copied_bytes}`,
    traffic,
  });
  useEffect(() => {
    if (observed.samples.length > 1) recheckTenant();
  }, [shape]);
  const poll = async (signal: AbortSignal) => {
    // The registry may be slow or down, and the members matter more.
    if (recordUrl)
      void call<Placement>(recordUrl, { signal }).then(
        (placement) => setObserved((old) => ({ ...old, placement })),
        () => {},
      );
    const status = await fetchStatus(tenant, signal);
    setObserved((old) => withSample(old, { ...status, members: withReadiness(status.members) }));
  };
  const { fault, refetch } = useQuery(poll, [tenant, recordUrl, pause.everyMs], pause.everyMs);
  const refresh = () => {
    pause.resume();
    refetch();
  };
  return { ...observed, pause, fault, refetch: refresh };
}

function withSample(observed: StatusHistory, status: Status): StatusHistory {
  const before = observed.samples.at(-1);
  const sample = { ...withHistory(status, before), atMs: Date.now() };
  const texts = before ? changesBetween(before, sample).reverse() : [];
  const changes = [...texts.map((text) => ({ atMs: sample.atMs, text })), ...observed.changes];
  const samples = [...observed.samples, sample].slice(-samplesMax);
  return { ...observed, samples, changes: changes.slice(0, changesMax) };
}

/** A group without a leader returns an error that has the same fields. */
export async function fetchStatus(tenant: string, signal: AbortSignal): Promise<Status> {
  try {
    return await call<Status>(`${baseOf(tenant)}/v1/status`, { signal });
  } catch (error) {
    const { code, data } = error as RequestError;
    if (code === 'no-leader' && (data as Status).members) return data as Status;
    throw error;
  }
}
