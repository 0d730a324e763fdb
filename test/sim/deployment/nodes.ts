/** Changes the nodes of a self-hosted cluster with the requests that etcdctl and a joining node send. */
import { type NodeList, nodeList } from '../../../self-hosted/common/node-list.ts';
import { admitNode, joiningPath } from '../../../self-hosted/worker/endpoints/admit-node.ts';
import { stopNode } from './faults.ts';
import { hasSoundMajority, needsOperator, recordHarm } from './members.ts';
import { type Run, Violation } from './run.ts';
import { peerUrlOf } from './sites.ts';

/** These attempts outlast any sequence of faults. */
const attemptsMax = 100;
const retryMs = 30_000;

/** Destroys a node that every tenant can do without. The new node joins while other operations continue. */
export async function replaceNode(run: Run): Promise<void> {
  const { fleet } = run;
  const spare = fleet.routers.filter((node) =>
    [...fleet.groups].every(([id, group]) =>
      hasSoundMajority(run, group, (slot) => fleet.siteOf(id, slot) === node),
    ),
  );
  if (spare.length === 0 || fleet.routers.length < 2) return;
  const node = run.random.pick(spare);
  run.isChangingNodes = true;
  destroyNode(run, node);
  run.inBackground(
    removeNode(run, node).then(async () => {
      await addNode(run);
      run.events.add('node replaced');
      run.isChangingNodes = false;
    }),
  );
}

/** The numbers of nodes that a cluster goes through, from its first one on. */
const sequences = [
  [3, 5, 3],
  [3, 1, 3],
  [5, 3, 5],
  [3, 4, 2],
  [5, 1],
];

/** From seed 100 on, every tenth seed grows and shrinks its cluster. */
export function sequenceOf(seed: number): readonly number[] | undefined {
  return seed >= 100 && seed % 10 === 0 ? sequences[(seed / 10) % sequences.length] : undefined;
}

/** Adds and removes running nodes, sometimes two at once. A node stops for good once it has left. */
export async function scaleCluster(run: Run, sequence: readonly number[]): Promise<void> {
  const { fleet, random } = run;
  run.isChangingNodes = true;
  for (const count of sequence)
    while (fleet.sites.length !== count) {
      const excess = fleet.sites.length - count;
      const picks = [random.pick(fleet.sites), random.pick(fleet.sites)];
      const leaving = [...new Set(picks)].slice(0, excess > 1 && run.chance(0.5) ? 2 : 1);
      if (excess < 0) await addNode(run);
      else await Promise.all(leaving.map((node) => retireNode(run, node)));
      await fleet.sleep(random.pick([10, 3_000, 30_000]));
    }
  run.events.add('cluster scaled');
  run.isChangingNodes = false;
}

/** No harm is recorded, so every tenant has to recover without an operator. */
export async function retireNode(run: Run, node: number): Promise<void> {
  await removeNode(run, node);
  discardNode(run, node);
}

export function discardNode(run: Run, node: number): void {
  for (const [group, slot] of run.fleet.slotsAt(node)) {
    group.setAlarm(slot, null);
    group.wipe(slot);
  }
  stopNode(run, node);
}

function destroyNode(run: Run, node: number): void {
  run.log(`node ${node} is destroyed`);
  for (const [group, slot] of run.fleet.slotsAt(node)) {
    recordHarm(run, group, slot);
    group.setAlarm(slot, null);
    group.wipe(slot);
  }
  stopNode(run, node);
}

function removeNode(run: Run, node: number): Promise<void> {
  const url = peerUrlOf(node);
  let id: string | undefined;
  /** The command can fail after the node has left, and then tells the operator to repeat it. */
  let mustRepeat = false;
  return repeatUntil(
    run,
    `remove node ${node}`,
    () => !listedAt(run, url) && !mustRepeat,
    async () => {
      id ??= await memberIdAt(run, url);
      if (!id) return;
      const { json, outcome } = await run.send('POST', '/v3/cluster/member/remove', { ID: id });
      // A replaced `default` has other member IDs.
      if (json.message?.includes('member not found')) id = undefined;
      if (outcome === 'ok' || !id) mustRepeat = false;
      else if (json.message?.includes('may still be listed')) mustRepeat = true;
      await purgeIfLost(run, json.message ?? '');
    },
  );
}

/** Sends `member remove` once, whatever its result. */
export async function requestRemoval(run: Run, node: number): Promise<void> {
  const ID = await memberIdAt(run, peerUrlOf(node));
  if (ID) await run.send('POST', '/v3/cluster/member/remove', { ID });
}

/** Follows the advice of a refusal, but only if faults have harmed that tenant. */
async function purgeIfLost(run: Run, message: string): Promise<void> {
  const [, name = '', deletedId] =
    /[:(] ?(?:the deleted )?tenant (\S+)(?: \(ID (\S+)\))?/.exec(message) ??
    tenantWithAlarm(run, message);
  if (!run.names.includes(name)) return;
  const { record, holder } = run.ledger.current(name);
  const id = deletedId ?? record?.tenant.id ?? holder;
  if (id && (run.harmed.has(id) || needsOperator(run, id))) {
    const path = `/admin/tenants/${name}?purge=1${deletedId ? `&id=${id}` : ''}`;
    const exchange = await run.send('DELETE', path);
    if (!deletedId)
      run.ledger.actions.push({
        ...exchange,
        name,
        effect: name === 'default' ? 'take' : 'free',
        backup: undefined,
      });
  }
}

/** That refusal has only the tenant's ID. The result has the same form as a match of the other refusals. */
function tenantWithAlarm({ names, ledger }: Run, message: string): (string | undefined)[] {
  const [, id = ''] = /member \d+ of (\S+) may have the only correct data/.exec(message) ?? [];
  const name = names.find((each) => ledger.idsOf(each).includes(id));
  return name ? [message, name, ledger.current(name).holder === id ? undefined : id] : [];
}

async function memberIdAt(run: Run, url: string): Promise<string | undefined> {
  const site = run.anyRouter();
  const isStale = run.fleet.staleLists.has(site);
  const body = { linearizable: true };
  const { json, outcome, text } = await run.send('POST', '/v3/cluster/member/list', body, { site });
  if (outcome !== 'ok') return undefined;
  const member = json.members.find(({ peerURLs }: { peerURLs: string[] }) =>
    peerURLs.includes(url),
  );
  const node = listedAt(run, url);
  if (!member && node && !node.leaving && !isStale)
    throw new Violation(`${url} is not listed, so it cannot be removed: ${text}`);
  return member?.ID;
}

export async function addNode(run: Run, beforeStart?: () => Promise<unknown>): Promise<void> {
  const { next } = nodeList(run.fleet.vars) as NodeList;
  const url = peerUrlOf(next);
  await repeatUntil(
    run,
    `add node ${next}`,
    () => listedAt(run, url) !== undefined,
    () => run.send('POST', '/v3/cluster/member/add', { peerURLs: [url] }),
  );
  await beforeStart?.();
  await joinNode(run, next);
}

export async function joinNode(run: Run, node: number): Promise<void> {
  const url = peerUrlOf(node);
  const body = JSON.stringify({
    name: `n${node}`,
    url,
    token: '',
    takesToken: true,
    isReady: true,
  });
  const init = { method: 'POST', body, headers: { 'content-length': String(body.length) } };
  await repeatUntil(
    run,
    `start node ${node}`,
    () => Boolean(listedAt(run, url)?.name),
    () =>
      run.fleet.inRouter(run.anyRouter(), (env) =>
        admitNode(new Request(url + joiningPath, init), env),
      ),
  );
}

const listedAt = ({ fleet }: Run, url: string) =>
  nodeList(fleet.vars)?.nodes.find((node) => node.url === url);

async function repeatUntil(
  run: Run,
  goal: string,
  isDone: () => boolean,
  attempt: () => Promise<unknown>,
): Promise<void> {
  for (let attempts = 0; !isDone(); attempts += 1) {
    if (attempts === attemptsMax) throw new Violation(`the operator cannot ${goal}`);
    await attempt();
    if (!isDone()) await run.fleet.sleep(retryMs);
  }
  run.log(`done: ${goal}`);
}
