/**
 * The passes of `npm run test:method -- conformance`. Each replays the recording against a group of one size,
 * optionally with faults or follower reads. A pass fails if too few of those happened, whatever the
 * responses.
 */
import { Gateway } from '../../support/gateway.ts';
import { withServer } from '../../support/server.ts';
import { type Exchange, revisionOf } from './exchange.ts';
import { Faults } from './faults.ts';
import { ServedByCounter, viaFollower } from './followers.ts';
import { type ReplayOutcome, replay } from './replay.ts';

/**
 * In `faults`, members are killed between the exchanges. In `followers`, reads are sent to
 * followers.
 */
export const modes = ['plain', 'faults', 'followers'] as const;
export type Mode = (typeof modes)[number];
export type Size = 1 | 3 | 5;

export interface Pass {
  readonly mode: Mode;
  readonly members: Size;
  /**
   * The store is first advanced to the revision that the recorded server had before these
   * exchanges.
   */
  readonly exchanges: readonly Exchange[];
  readonly isWhole: boolean;
}

export interface PassResult {
  readonly outcome: ReplayOutcome;
  /**
   * A summary of the faults or follower reads. The next field says why they were too few, or is
   * null.
   */
  readonly summary: string;
  readonly shortfall: string | null;
}

export interface PassOptions {
  readonly only: RegExp | null;
  readonly seed: number;
}

/** The minimums for a whole recording of 480 exchanges. Fewer would prove little. */
const minRestarts = 50;
const minFollowerReads = 60;

export function runPass(pass: Pass, options: PassOptions): Promise<PassResult> {
  const { mode, members, exchanges } = pass;
  return withServer({ members, chaos: mode === 'faults' }, async ({ url }) => {
    if (!pass.isWhole) await advanceRevision(url, exchanges);
    switch (mode) {
      case 'plain':
        return { outcome: await replay(exchanges, url, options), summary: '', shortfall: null };
      case 'faults':
        return withFaults(pass, options, url);
      case 'followers':
        return withFollowers(pass, options, url);
      default:
        return mode satisfies never;
    }
  });
}

async function withFaults(
  { members, exchanges, isWhole }: Pass,
  { only, seed }: PassOptions,
  url: string,
): Promise<PassResult> {
  const faults = new Faults(url, members, seed);
  const outcome = await replay(exchanges, url, {
    only,
    mayJoin: true,
    before: () => faults.injectFault(),
  });
  const { requested, restarts, fewestRestarts: fewestLives } = await faults.count();
  const summary = `${requested.abort} aborts, ${requested.evict} evictions, ${restarts} new restarts (--seed ${seed})`;
  // A partial recording may not hit every member.
  const enough = isWhole ? restarts >= minRestarts && fewestLives >= 1 : restarts >= 1;
  return { outcome, summary, shortfall: enough ? null : 'too few members died' };
}

async function withFollowers(
  { exchanges, isWhole }: Pass,
  { only }: PassOptions,
  url: string,
): Promise<PassResult> {
  const served = new ServedByCounter();
  const onHeaders = served.record.bind(served);
  const outcome = await replay(exchanges, url, { only, headers: viaFollower, onHeaders });
  const { byFollowers, byLeader } = served.count();
  const summary = `${byFollowers} ranges served by followers, ${byLeader} by the leader`;
  const enough = byFollowers >= (isWhole ? minFollowerReads : 1);
  return { outcome, summary, shortfall: enough ? null : 'too few were served by followers' };
}

/**
 * Advances the store to the first exchange's revision, because each exchange builds on the earlier
 * ones.
 */
async function advanceRevision(url: string, exchanges: readonly Exchange[]): Promise<void> {
  const [first] = exchanges;
  if (first === undefined) return;
  const gateway = new Gateway(url);
  for (let revision = 1; revision < revisionOf(first);) {
    const outcome = await gateway.put('before', String(revision));
    if (!outcome.acknowledged) throw new Error(`not acknowledged: ${outcome.reason}`);
    revision = outcome.revision;
  }
  gateway.close();
}
