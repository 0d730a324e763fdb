/** Checks where members and data are. Sizes come from the operators' requests, and never from a record. */
import { isDefaultId, systemTenant } from '../../../src/common/protocol/member.ts';
import type { Exchange } from './ledger.ts';
import { membersOf } from './members.ts';
import { type Run, Violation } from './run.ts';
import { holdsData } from './sites.ts';

export function voterNodes({ fleet }: Run, id: string): number[] {
  return membersOf(fleet.group(id))[0]?.voters.map((slot) => fleet.siteOf(id, slot)) ?? [];
}

/** The sizes that the tenant may have. There are several if requests overlapped or had no response. */
export function requestedSizes({ ledger, fleet }: Run, name: string, id: string): number[] {
  const requests = ledger.sizes.filter(({ outcome }) => outcome !== 'failed');
  const last = requests.findLast(
    ({ outcome, json, route }) => outcome === 'ok' && (json.id ?? route.last) === id,
  );
  // Any other tenant has the default size, or that of its source or predecessor.
  const defaults = fleet.vars.MEMBERS ? [Number(fleet.vars.MEMBERS)] : [3, 5];
  if (!last) return [...defaults, ...requests.map(({ size }) => size)];
  return requests
    .filter((request) => request.name === name)
    .filter(({ outcome, completed }) => outcome !== 'ok' || completed.order > last.invoked.order)
    .map(({ size }) => size);
}

/** Each voter is on a running node of its own. */
export function checkOnRunningNodes(run: Run, id: string, size: number): void {
  const { routers } = run.fleet;
  const nodes = voterNodes(run, id);
  if (nodes.length !== size || routers.filter((node) => nodes.includes(node)).length !== size)
    throw new Violation(`${id} wants ${size} of the nodes ${routers}, but is on ${nodes}`);
}

export function defaultIdOf({ fleet }: Run): string {
  const isOpen = (id: string) =>
    membersOf(fleet.group(id))
      .slice(0, 1)
      .some(({ isDeleted }) => !isDeleted);
  return [...fleet.groups.keys()].filter(isDefaultId).find(isOpen) ?? 'default';
}

/** `default` is on every node. The registry survives the loss of one node in three, and two in five. */
export async function checkBuiltInGroups(run: Run): Promise<void> {
  const { sites } = run.fleet;
  checkOnRunningNodes(run, defaultIdOf(run), sites.length);
  const needed = sites.length >= 5 ? 5 : Math.min(3, sites.length);
  checkOnRunningNodes(run, systemTenant, Math.max(needed, voterNodes(run, systemTenant).length));
  const { json } = await run.insist('POST', '/v3/cluster/member/list', { linearizable: true });
  const names = json.members.map(({ name }: { name?: string }) => name).sort();
  if (
    names.join() !==
    sites
      .map((node) => `n${node}`)
      .sort()
      .join()
  )
    throw new Violation(`the members ${names} are listed for the nodes ${sites}`);
}

/** A node that has left the cluster is out of reach, but one that is only down counts. */
export function copiesOf({ fleet }: Run, id: string, mayBeAppointed = false): number[] {
  const group = fleet.group(id);
  return group.slots.filter(
    (slot) =>
      fleet.sites.includes(fleet.siteOf(id, slot)) && holdsData(group, slot, mayBeAppointed),
  );
}

export function checkPurge(run: Run, { status, route, text }: Exchange): void {
  const slots = status === 204 && route.wiped ? copiesOf(run, route.wiped) : [];
  if (slots.length > 0)
    throw new Violation(`a purge has left data in ${route.wiped}/${slots}: ${text}`);
}
