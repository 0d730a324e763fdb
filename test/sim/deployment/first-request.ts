/**
 * A router that has just started serves its first request, whatever has happened to the name's former groups. Only if
 * the request meets a former group that is down may it fail, with a retryable error, and then the retry succeeds.
 */
import { defaultTenant, systemTenant } from '../../../src/common/protocol/member.ts';
import { access, keys } from './clients.ts';
import { during, startNode, stopNode } from './faults.ts';
import type { Token } from './ledger.ts';
import { hasSoundMajority, membersOf, needsOperator } from './members.ts';
import { type Client, protocols } from './protocols.ts';
import { type Run, Violation } from './run.ts';

const requests = {
  get: (run: Run, client: Client) => access(run, client.name, 'GET', client),
  put: (run: Run, client: Client) => access(run, client.name, 'PUT', client),
  ...protocols,
};

/** Call this while there is no fault and no operation. */
export async function checkFirstRequests(run: Run, name: string): Promise<void> {
  const { fleet, ledger } = run;
  const { holder, record } = ledger.current(name);
  const isBusy = record && (record.due || record.tenant.state !== 'active');
  if (holder === null || isBusy || needsOperator(run, holder)) return;
  const tokens = ledger.tokens.filter((token) => token.name === name);
  const own = tokens.find(({ issue }) => issue.route.last === holder);
  const sendEach = async (down: string[] = []) => {
    for (const request of Object.values(requests).filter(() => run.chance(0.4))) {
      const { outcome, text } = await sendFirst(
        run,
        name,
        request,
        run.chance(0.4) ? own : null,
        down,
      );
      if (outcome !== 'ok' && !needsOperator(run, holder))
        throw new Violation(`a router's first request failed: ${text}`);
    }
  };
  await sendEach();
  // On Cloudflare, no object stays down. A cluster has a member of `default` on every node.
  if (!run.hasNodes || name === defaultTenant) return;
  const former = ledger.idsOf(name).filter((id) => id !== holder);
  const down = former.filter((id) => run.chance(id === name ? 0.9 : 0.5));
  run.log(`blocking the former groups [${down}]`);
  await during(
    run,
    (id) => down.includes(id),
    async () => {
      await sendEach(down);
      // Only the registry can lead past a group that is down, and a purge deletes its row.
      if (ledger.actions.some(({ text }) => text.includes('purge=1')) || !run.isSmall) return;
      for (const token of tokens) {
        const id = token.issue.route.last;
        if (down.includes(id) || needsOperator(run, id)) continue;
        const { status, text } = await sendFirst(run, name, requests.get, token, []);
        if (status >= 500) throw new Violation(`a former token got no final response: ${text}`);
      }
    },
  );
  const survives = (id: string, node: number) =>
    hasSoundMajority(run, fleet.group(id), (slot) => fleet.siteOf(id, slot) === node);
  // If each group has one member, a random node is seldom dispensable.
  const candidates = [run.anyRouter(), ...(run.isSmall ? fleet.routers : [])];
  if (fleet.down.size > 0) return;
  const node = candidates.find((each) => survives(holder, each) && survives(systemTenant, each));
  if (node === undefined) return;
  run.log(`node ${node} stops`);
  run.events.add('first request while a node is down');
  // With local reads, a new leader serves nothing until the old read leases have expired.
  const awaitsLeases = former.filter((id) =>
    membersOf(fleet.group(id)).some(
      ({ role, place, localReads }) =>
        localReads && role === 'leader' && fleet.siteOf(id, place) === node,
    ),
  );
  stopNode(run, node);
  await sendEach(former.filter((id) => !survives(id, node) || awaitsLeases.includes(id)));
  startNode(run, node);
}

async function sendFirst(
  run: Run,
  name: string,
  request: (typeof requests)[keyof typeof requests],
  token: Token | null | undefined,
  down: string[],
) {
  const client = { name, site: run.anyRouter(), key: run.random.pick(keys) };
  run.log(`router ${client.site} restarts`);
  run.fleet.crashRouter(client.site);
  const send = () =>
    request(run, { ...client, token: token ?? undefined }) ?? requests.put(run, client);
  const first = await send();
  if (first.status < 503 || !down.some((id) => first.route.called.has(id))) return first;
  // The router asks the registry in the background.
  await run.fleet.sleep(5_000);
  return send();
}
