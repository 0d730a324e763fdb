/** Runs one seed of the deployment simulation (../README.md). */
import { beginIsolate } from '../../support/isolate.ts';
import { restoreClock } from '../../support/real-clock.ts';
import { throughEveryRouter } from './clients.ts';
import { openingsOf, runEpisode } from './episodes.ts';
import { checkDamageReport } from './faults.ts';
import { scaleCluster, sequenceOf } from './nodes.ts';
import { hasRecord, hasRegions, operations } from './operations.ts';
import { checkRecovery } from './recovery.ts';
import { Run, Violation } from './run.ts';
import { checkSafety } from './safety.ts';
import { scenarioOf } from './scenarios.ts';
import { recordBatchedRoutes } from './sites.ts';

/** Lower seeds are shorter, so that CI can run more of them. */
const firstLongSeed = 1_000;
const callsPer10SecondsMax = 4_000;

/** Returns the kinds of event that occurred. Throws if a check fails. */
export async function simulate(
  seed: number,
  trace: (line: string) => void = () => {},
): Promise<ReadonlySet<string>> {
  const needsRegions =
    seed < firstLongSeed && openingsOf(seed).some(([, { when }]) => when === hasRegions);
  const nodes = sequenceOf(seed)?.[0] ?? (needsRegions ? 0 : undefined);
  const run = new Run(seed, { nodes, ...scenarioOf(seed)?.[1] }, trace);
  const { fleet } = run;
  const { log, warn, error } = console;
  const toTrace = (...parts: unknown[]) => void run.log(`log: ${parts.join(' ')}`);
  Object.assign(console, { log: toTrace, warn: toTrace, error: toTrace });
  // The client library measures its timeouts with this clock.
  performance.now = Date.now;
  fleet.onDamageReport = (group, slot) => checkDamageReport(run, group, slot);
  const stopRecording = recordBatchedRoutes();
  limitCalls(run);
  try {
    await fleet.world.settle(operate(run, seed));
    checkSafety(run.ledger);
    await fleet.world.settle(checkRecovery(run));
    checkSafety(run.ledger);
    return run.events;
  } finally {
    Object.assign(console, { log, warn, error });
    Reflect.deleteProperty(performance, 'now');
    stopRecording();
    restoreClock();
    beginIsolate();
  }
}

/** Fails a run in which something retries without a pause, which would otherwise take hours to simulate. */
function limitCalls(run: Run): void {
  const { world, groups } = run.fleet;
  world.schedule(10_000, () => {
    for (const [id, { traffic, responses }] of groups) {
      const last = traffic.slice(-12).map(({ from, to, path }) => `${from}>${to} ${path}`);
      if (traffic.length > callsPer10SecondsMax)
        throw new Violation(
          `a busy loop has made ${traffic.length} calls to ${id}, lately ${last.join(', ')}`,
        );
      traffic.length = responses.length = 0;
    }
    limitCalls(run);
  });
}

async function operate(run: Run, seed: number): Promise<void> {
  const isLong = seed >= firstLongSeed;
  // This creates `default` and the registry, as the start of a cluster does.
  if (run.hasNodes) await run.send('GET', '/v1/kv/a').then(() => run.fleet.sleep(10_000));
  const [title, scenario] = scenarioOf(seed) ?? [];
  if (title && scenario) {
    await run.draw({ [title]: { weight: 1, run: scenario.run } }, 'acme');
    checkSafety(run.ledger);
    if (!isLong) return;
  }
  for (const name of run.names) {
    if (isLong && run.chance(0.2)) continue;
    if (!hasRecord(run, name)) await operations.create.run(run, name);
    await throughEveryRouter(run, name);
  }
  await operations['back up'].run(run);
  // In a short seed, neither the creations nor the other operator's faults disturb the openings.
  if (!isLong) await run.fleet.sleep(10_000);
  const sequence = sequenceOf(seed);
  if (sequence) run.inBackground(scaleCluster(run, sequence));
  const openings = run.names.map((name, at) =>
    run.draw(Object.fromEntries(openingsOf(seed).slice(at, at + 1)), name),
  );
  await Promise.all(
    run.names.map(async (name, at) => {
      await (isLong ? openings[at] : Promise.all(openings));
      for (let count = 0; count < (isLong ? 6 : 2); count += 1) await runEpisode(run, name);
    }),
  );
  await run.finishBackground();
}
