/** Compares the usage in the registry with the requests that the members have served. */
import { dayMs } from '../../../src/common/util/parse-time.ts';
import { usedDayTable } from '../../../src/node-do/storage/schema.ts';
import { isKnownAsDamaged } from '../damage.ts';
import { hour } from '../disaster.ts';
import { membersOf, needsOperator } from './members.ts';
import { type Run, Violation } from './run.ts';

interface Item {
  readonly id: string;
  readonly requests: number;
}

/** Call this when the registry has been available for some hours. */
export async function checkUsage(run: Run): Promise<void> {
  const { fleet, ledger } = run;
  for (const name of run.names) {
    const { holder } = ledger.current(name);
    if (holder !== null && !needsOperator(run, holder)) checkNightlyReports(run, holder);
  }
  // Its usage includes the requests that the lost deployment served.
  if (run.events.has('restore of a lost deployment')) return;
  const from = new Date(run.startMs).toISOString().slice(0, 10);
  const { json } = await run.insist('GET', `/admin/usage?from=${from}`);
  for (const [id, items] of Map.groupBy(json.items as Item[], (item) => item.id)) {
    const counted = items.reduce((sum, { requests }) => sum + requests, 0);
    // The first three requests of a sampled instance may count four times.
    const most = fleet.served
      .filter((instance) => instance.id === id)
      .map(
        ({ counters: { served }, isSampled }) => served + (isSampled ? 3 * Math.min(served, 3) : 0),
      )
      .reduce((sum, served) => sum + served, 0);
    run.log(`usage: ${id} has ${counted} of at most ${most} requests`);
    if (counted > most)
      throw new Violation(`usage was counted twice: ${id} has ${counted} of ${most} requests`);
    if (counted > 0) run.events.add('usage');
  }
}

/** A member deletes a day's row once the registry has it. */
function checkNightlyReports({ fleet }: Run, id: string): void {
  const group = fleet.group(id);
  const today = Math.floor((fleet.world.now - 6 * hour) / dayMs);
  for (const slot of membersOf(group)[0]?.voters ?? []) {
    const sql = group.sql(slot);
    if (sql.unreadable !== null || isKnownAsDamaged(group, slot) || !sql.first(usedDayTable.find))
      continue;
    if (sql.first('SELECT 1 FROM used_day WHERE day < ?', today))
      throw new Violation(`a day's usage was not reported by 06:00: ${id}/${slot}`);
  }
}
