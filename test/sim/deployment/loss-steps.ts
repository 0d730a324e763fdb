/** The steps that the histories of `--nodes` share. */
import { hour, minute } from '../disaster.ts';
import { access, keys, throughEveryRouter } from './clients.ts';
import { faults, startNode, stopNode } from './faults.ts';
import { addNode, retireNode } from './nodes.ts';
import { act, pathOf } from './operations.ts';
import type { Run } from './run.ts';

export async function growTo(run: Run, count: number): Promise<void> {
  while (run.fleet.sites.length < count) await addNode(run).then(() => run.fleet.sleep(minute));
  await run.fleet.sleep(5 * minute);
}

/** Returns the ID of the name's tenant, once it has this size and some data. */
export async function prepare(run: Run, name: string, size: number): Promise<string> {
  if (!run.ledger.current(name).record) await act(run, name, 'take', 'PUT', pathOf(name), { size });
  const { json } = await run.insist('PATCH', pathOf(name), { size });
  await write(run, name);
  await run.fleet.sleep(5 * minute);
  return json.id;
}

export async function write(run: Run, name: string): Promise<void> {
  for (const key of keys) await access(run, name, 'PUT', { key });
}

export function stop(run: Run, nodes: readonly number[]): void {
  run.log(`nodes ${nodes} stop, and stay down`);
  for (const node of nodes) stopNode(run, node);
}

/** The nodes return much later, or the operator replaces them. */
export async function endOutage(run: Run, name: string, returns = run.chance(0.5)): Promise<void> {
  const { fleet, random } = run;
  const down = fleet.sites.filter((node) => fleet.down.has(node));
  if (returns) await fleet.sleep(random.pick([minute, 3 * hour, (run.isLong ? 50 : 3) * hour]));
  for (const node of down) await (returns ? startNode(run, node) : retireNode(run, node));
  await throughEveryRouter(run, name);
  await growTo(run, 3);
}

/** Starts a fault that ends by itself and destroys nothing, but not in a short seed. */
export function disturb(run: Run, name: string, withinMs: number): void {
  const { 'unreadable table': _, ...passing } = faults;
  const pause = run.fleet.sleep(run.random.integer(0, withinMs));
  if (run.isLong && run.chance(0.6)) run.inBackground(pause.then(() => run.draw(passing, name)));
}
