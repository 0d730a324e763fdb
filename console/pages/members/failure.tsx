/** Under `npm start` only: takes a member away, and shows what becomes of a write. */

import type { JSX } from 'preact';
import { useState } from 'preact/hooks';
import { failureText } from '../../core/outcome.ts';
import { baseOf, call, RequestError, root } from '../../core/service.ts';
import { useBusy } from '../../shared/busy.ts';
import { notifyWriteError } from '../../shared/toasts.tsx';
import { type Status, votesOf } from './group.ts';
import { fetchStatus } from './status.ts';

interface TryFailureProps {
  readonly tenant: string;
  readonly status: Status;
  readonly onChange: () => void;
}

export function TryFailure({ tenant, status, onChange }: TryFailureProps): JSX.Element {
  const [outcome, setOutcome] = useState('');
  const [isBusy, run] = useBusy();
  const mayTakeAway = (health: string) =>
    votesOf(status).spare >= 0 && !/^(ready|unborn|unreachable)$/.test(health);
  const takeAway = (place: number) =>
    call(`${root}/dev/away/${tenant}/${place}`, { method: 'PUT' }).catch((error) =>
      notifyWriteError(error, `take member ${place} away`),
    );
  const write = async () => {
    setOutcome('Writing…');
    setOutcome(await tryWrite(tenant));
  };
  return (
    <section class="card members-failure">
      <h2>Try a failure</h2>
      <p class="soft">
        Take the leader away for ten seconds, and the others elect a new one. The trial write
        creates a new key, which expires after a minute.
      </p>
      <div class="after is-last">
        {/* A disabled button would lose the focus. */}
        {status.members.map(({ place, health }) => (
          <button
            key={place}
            type="button"
            aria-disabled={isBusy || !mayTakeAway(health)}
            onClick={() => mayTakeAway(health) && run(() => takeAway(place).then(onChange))}
          >
            Take member {place} away
          </button>
        ))}
        <button
          type="button"
          class="is-main"
          aria-disabled={isBusy}
          onClick={() => run(() => write().then(onChange))}
        >
          Try a write
        </button>
        <span role="status">{outcome}</span>
      </div>
    </section>
  );
}

/** Returns a description of the outcome. */
async function tryWrite(tenant: string): Promise<string> {
  const key = `trial-writes/${crypto.randomUUID().slice(0, 8)}`;
  // A longer timeout would outlast the members' absence.
  const url = `${baseOf(tenant)}/v1/kv/${key}?ttl=60s&timeout=2s`;
  const startMs = performance.now();
  try {
    await call(url, { method: 'PUT', headers: { 'if-none-match': '*' }, body: 'hello' });
    return `The write of ${key} succeeded in ${Math.round(performance.now() - startMs)} ms.`;
  } catch (error) {
    const { status, code, message, data } = error as RequestError;
    const votes = await fetchStatus(tenant, AbortSignal.timeout(5_000)).then(votesOf, () => null);
    const cause =
      votes && votes.spare < 0
        ? `it needs a majority of the members, and only ${votes.reachable} of ${votes.voters} could be reached`
        : message;
    return `${failureText(new RequestError(status, code, cause, data), 'The write')}.`;
  }
}
