import type { Focus } from './simulate.ts';

type Regression = { readonly seed: number; readonly focus?: Focus; readonly bug: string };

/**
 * Seeds that once exposed a bug. Any change to the product or the simulation can alter what a seed does, so each
 * bug also needs a test of its own.
 */
export const regressions: readonly Regression[] = [
  {
    seed: 238051480,
    focus: 'scheduled',
    bug: 'task objects that could not reach their leader flooded it',
  },
  { seed: 620234136, bug: 'concurrent runs of the same jobs multiplied, and flooded the registry' },
  { seed: 17, bug: 'a leader spun on the heartbeat of a sleeping replica that had replied' },
  { seed: 1956884904, bug: 'the checker expected `default` on every node despite MEMBERS=1' },
  { seed: 79486416, bug: 'a shrink kept only a damaged voter, and waited for it forever' },
  {
    seed: 153616674,
    bug: 'the checker took a restore that was refused for the source of a tenant',
  },
  { seed: 153616750, bug: 'the checker did not let a purge wait for a final backup' },
  { seed: 153616780, bug: 'the checker expected a clone of a damaged tenant to finish' },
  { seed: 256764817, bug: 'routers kept the ID of a deleted tenant whose only member was damaged' },
  { seed: 256764848, bug: 'a cached miss made a replaced implicit tenant look deleted' },
  { seed: 880003, bug: "the checker refused a login at `default` with another tenant's token" },
  { seed: 1000, focus: 'nodes', bug: "a deleted tenant's damaged voter blocked a node's removal" },
  { seed: 910003, focus: 'nodes', bug: 'the checker did not wait for a cached miss to expire' },
  {
    seed: 920223,
    focus: 'names',
    bug: "a router used a damaged guess during the registry's election",
  },
  { seed: 1123120, bug: "the checker took the tombstone of a refused restore's founder for data" },
  { seed: 1123155, focus: 'names', bug: 'a former leader refused a watch with a new token' },
  ...[123315, 1123130, 1123360].map((seed) => ({
    seed,
    focus: 'names' as const,
    bug: "the model's socket lost a watch's refusal, but delivered later messages",
  })),
  { seed: 7420061, bug: 'the simulated operator did not repeat an unfinished removal' },
  { seed: 270119, bug: 'a clone took its own group for an implicit tenant, and abandoned it' },
  { seed: 270120, bug: 'a dozen rebalancing jobs repeated the same pass' },
  { seed: 270133, focus: 'nodes', bug: 'an undeleted `default` listed a node that had left' },
  {
    seed: 1270295,
    focus: 'names',
    bug: "the checker attributed a watch to its first attempt's group",
  },
  {
    seed: 398306406,
    bug: 'the checker expected progress after a planted value had raised CORRUPT',
  },
  { seed: 270109, focus: 'alerts', bug: 'a follower behind a slow link counted as unreachable' },
  { seed: 1270137, focus: 'alerts', bug: "a follower's slow disk made an alert come and go" },
  { seed: 1270105, bug: 'a follower behind a slow link deposed a working leader' },
  { seed: 1791014, bug: 'the checker took an unreadable table of a purged slot for data' },
  {
    seed: 71104509,
    focus: 'names',
    bug: 'a deleted tenant whose adoption was unfinished counted as never having served',
  },
  { seed: 70104498, focus: 'names', bug: 'the checker took an unreadable purged group for sound' },
  { seed: 2009, focus: 'scheduled', bug: 'the checker read a tenant that was empty, and purged' },
  { seed: 30050, focus: 'scheduled', bug: 'the scenario lost the registry of a closed tenant' },
  ...[2070, 2085].map((seed) => ({
    seed,
    focus: 'scheduled' as const,
    bug: 'a leader without the function reported a committed transaction as not applied',
  })),
  ...[2165, 2197, 2254].map((seed) => ({
    seed,
    focus: 'scheduled' as const,
    bug: 'a restored tenant started a task that the replaced one was still running',
  })),
];
