/**
 * A fleet that is spread over sites, which are either Cloudflare's regions or the nodes of a self-hosted cluster.
 *
 * Each site has a router with its own caches, and all routers run at once: the asynchronous context of the running
 * code selects the isolate. In a call's `from`, a negative number is the router or the jobs at that site.
 */

import { AsyncLocalStorage } from 'node:async_hooks';
import {
  adoptList,
  encodeList,
  isRemoved,
  joinedNodes,
  type ListEnv,
  type NodeList,
  nodeList,
  nodeOf,
  suffixOf,
} from '../../../self-hosted/common/node-list.ts';
import {
  nodeHeaders,
  pingStatus,
  rebuildPaths,
  slotsPath,
  tenantsPath,
} from '../../../self-hosted/common/nodes.ts';
import { slotNotesDirectory } from '../../../self-hosted/common/slot-notes.ts';
import { rebuildState } from '../../../self-hosted/worker/endpoints/rebuild/cluster.ts';
import { nodeHosting } from '../../../self-hosted/worker/member/hosting.ts';
import { nodeRouting } from '../../../self-hosted/worker/parts/node-routing.ts';
import { Tombstone_Kind } from '../../../src/common/gen/peer_pb.js';
import { regionOfSlot } from '../../../src/common/placement/location-hints.ts';
import {
  memberPaths,
  parseMemberName,
  systemTenant,
  type TenantId,
} from '../../../src/common/protocol/member.ts';
import { dateMs, restartSteadyClock } from '../../../src/common/runtime/clock.ts';
import { enterIsolate, Isolate } from '../../../src/common/runtime/isolate.ts';
import type { MemberControl } from '../../../src/control/member-control.ts';
import { MemberBatches } from '../../../src/group/batches.ts';
import { cloudflareRouting } from '../../../src/group/routing.ts';
import { StateMachine } from '../../../src/kv/state-machine.ts';
import { numericId } from '../../../src/node-do/ids.ts';
import type { Platform, Reports } from '../../../src/node-do/platform.ts';
import { cloudflareServices, type NodeServices } from '../../../src/node-do/slot/hosting.ts';
import type { SlotState } from '../../../src/node-do/slot/state.ts';
import { loadIdentity } from '../../../src/node-do/storage/identity.ts';
import type { RouterOptions } from '../../../src/router/env.ts';
import { exchangeTasks } from '../../../src/router/procedures/exchange.ts';
import { serveProcedure } from '../../../src/router/procedures/route.ts';
import { InvocationMeter } from '../../support/platform-limits.ts';
import { createRouter } from '../../support/router.ts';
import type { AnyEnv } from '../../support/routing.ts';
import type { Cluster, ClusterOptions, Instance, Traffic } from '../cluster.ts';
import { snapshotTuning } from '../damage.ts';
import { Bucket, Deployment, minute } from '../disaster.ts';
import type { Gate, Vars } from '../fleet.ts';

/** The cluster models links and gauges itself, because the real ones are shared by everything in this process. */
type Services = Omit<NodeServices, 'sharedLink' | 'registerGauges'>;

/** Everything that connects a member to its hosting and the control plane. The rest of `Reports` is only output. */
type ControlPlane = Services &
  Pick<Platform, 'depth' | 'checkFounding'> &
  Omit<Reports, 'log' | 'beginSpan' | 'registerGauges'>;

export interface Layout {
  /** The number of nodes, or 0 on Cloudflare. */
  readonly nodes: number;
  /** Whether a registry member's calls to objects count among its six connections. */
  readonly countsCalls?: boolean;
  /** The least time that a commit takes. */
  readonly commitMs?: number;
  /** The one-way latency between two sites. */
  readonly distanceMs: number;
  /** Whether the disks can take a second copy of a member. */
  readonly hasRoom: boolean;
  readonly vars: Vars;
}

/** The end of a call. `slot` is 0 for a router, a job or a ping. */
export interface End {
  readonly site: number;
  readonly slot: number;
}

export interface Block {
  readonly how: 'refuse' | 'drop' | 'dropResponse';
  /** `id` is the group that is called, or empty for a ping. */
  affects(id: string, from: End, to: End): boolean;
}

/** The tenants' groups that one request has called. */
export class Route {
  readonly called = new Set<string>();
  /** The last group that was sent a client's request, which is the one that served it. */
  last = '';
  /** Each group that took over as `last` from another one. */
  readonly moves: string[] = [];
  /** The group that was sent a snapshot. */
  restored = '';
  /** The group whose slots were wiped. */
  wiped = '';
  private readonly batched = new Set<string>();
  private isConfirmed = false;

  /** Records the group that the response names. An abandoned attempt to watch may still be calling another one. */
  confirm(id: string): void {
    this.last = id;
    this.isConfirmed = true;
  }

  /** Records the request now. An abandoned attempt may be delivered after the request has moved on. */
  addBatched(id: string): void {
    this.batched.delete(id);
    this.add(id, memberPaths.client);
    this.batched.add(id);
  }

  add(id: string, url: string): void {
    if (id === systemTenant || url === memberPaths.nothing) return;
    this.called.add(id);
    const { client, ifFounded, watch } = memberPaths;
    const paths = this.batched.has(id) ? [watch] : [client, ifFounded, watch];
    if (!this.isConfirmed && paths.some((path) => url.startsWith(path))) {
      if (this.last && this.last !== id) this.moves.push(id);
      this.last = id;
    }
    if (url.startsWith(memberPaths.restore)) this.restored = id;
    if (url.startsWith(memberPaths.wipe)) this.wiped = id;
  }
}

/** A request in a batch makes no call of its own. Returns a function that stops recording such requests. */
export function recordBatchedRoutes(): () => void {
  const { add } = MemberBatches.prototype;
  MemberBatches.prototype.add = function (request, keep) {
    const { env, tenant } = request.to;
    (env as { route?: Route }).route?.addBatched(tenant);
    return add.call(this, request, keep);
  };
  return () => {
    MemberBatches.prototype.add = add;
  };
}

class Process extends Isolate {
  /** The process crashes in place of the call after these. */
  callsLeft = Number.POSITIVE_INFINITY;
  readonly crash = Promise.withResolvers<null>();
}

/** Site n is the n-th region. The founding slots are in the first three. */
export const regions = ['weur', 'eeur', 'enam', 'apac', 'oc', 'wnam'];
const routerRegions = ['weur', 'apac', 'oc'];
/** A connection to a peer that never responds fails after this long. */
const connectionMs = 3 * minute;

const app = createRouter();
const running = new AsyncLocalStorage<Isolate | undefined>();

export const runningMemberOf = ({ member }: Instance) =>
  (member as unknown as { state: SlotState }).state.member;

/**
 * An abandoned restore leaves tables, but neither a member nor any rows of its snapshot. While a node is down, it also leaves
 * the tombstone that appointed its founder, which counts as data unless `mayBeAppointed` is set.
 */
export function holdsData(group: Cluster, slot: number, mayBeAppointed = false): boolean {
  const sql = group.sql(slot);
  if (sql.unreadable !== null) return true;
  if (!StateMachine.exists(sql)) return false;
  const tombstone = loadIdentity(sql)?.tombstone;
  if (tombstone && !(mayBeAppointed && tombstone.kind === Tombstone_Kind.ELSEWHERE)) return true;
  const filters: Record<string, string> = {
    raft_identity: 'WHERE birth IS NOT NULL',
    kv_meta: 'WHERE applied > 0',
  };
  return sql
    .all("SELECT name FROM sqlite_master WHERE type = 'table' AND name != 'creation_hint'")
    .some(([table]) => sql.first(`SELECT 1 FROM ${table} ${filters[String(table)] ?? ''}`));
}

export class Sites extends Deployment {
  readonly layout: Layout;
  readonly blocks = new Set<Block>();
  /** The nodes that are not running. */
  readonly down = new Set<number>();
  /** The counters of every instance so far. The meter samples those of a tenant without settings. */
  readonly served: { id: string; counters: Instance['counters']; isSampled: boolean }[] = [];
  beforeEvent: () => void = () => {};
  onNewGroup: (group: Cluster) => void = () => {};
  onWakeCall: () => void = () => {};
  onDamageReport: (group: Cluster, slot: number) => void = () => {};
  private list: NodeList | null = null;
  /** The list of each router that has missed changes. All others share one. */
  readonly staleLists = new Map<number, ListEnv>();
  /** The nodes that cannot list their slots, as in 0.5.0. */
  readonly olderNodes = new Set<number>();
  private readonly processes = new Map<number, Process>();
  private readonly routes = new WeakMap<InvocationMeter, Route>();
  /** The IDs of the tenants that have had a member at each site. */
  private readonly hosted = new Map<number, Set<string>>();

  constructor(seed: number, layout: Layout) {
    super(new Bucket(), { ...layout.vars, ...hostingVars(layout.nodes) }, undefined, seed);
    this.layout = layout;
    // Nothing that an earlier run has left in a module may affect this one.
    restartSteadyClock();
    const outside = new Isolate();
    enterIsolate({
      get caches() {
        return (running.getStore() ?? outside).caches;
      },
    });
    const schedule = this.world.schedule.bind(this.world);
    this.world.schedule = (ms, run) => {
      const isolate = running.getStore();
      return schedule(ms, () => {
        this.followRing();
        this.beforeEvent();
        running.run(isolate, run);
      });
    };
  }

  /** A founding slot that has passed to another node is a new, empty object. */
  private followRing(): void {
    const [before, list] = [this.list, nodeList(this.vars)];
    this.list = list;
    if (!before || before === list) return;
    for (const [id, group] of this.groups)
      for (const slot of group.slots)
        if (Number(suffixOf(this.vars, id as TenantId, slot).slice(1)) > before.version) {
          group.setAlarm(slot, null);
          group.wipe(slot);
        }
  }

  get sites(): number[] {
    const list = nodeList(this.vars);
    return list ? joinedNodes(list).map(({ number }) => number) : regions.map((_, at) => at + 1);
  }

  /** Whether a node has ever been removed. */
  get hasLostNodes(): boolean {
    return this.list !== null && this.list.next - 1 > this.list.nodes.length;
  }

  /** The sites that have a running router. */
  get routers(): number[] {
    if (this.layout.nodes === 0) return routerRegions.map((name) => regions.indexOf(name) + 1);
    return this.sites.filter((site) => !this.down.has(site));
  }

  siteOf(id: string, slot: number): number {
    if (slot < 0) return -slot;
    const region = regionOfSlot(slot);
    return (
      nodeOf(this.vars, id as TenantId, slot) ??
      (region ? regions.indexOf(region) : (slot - 1) % 3) + 1
    );
  }

  slotsAt(site: number): (readonly [Cluster, number])[] {
    return [...this.groups].flatMap(([id, group]) =>
      group.slots
        .filter((slot) => this.siteOf(id, slot) === site)
        .map((slot) => [group, slot] as const),
    );
  }

  /** Returns null if the router crashes first. */
  serve(
    site: number,
    request: Request,
    route: Route,
    options?: RouterOptions,
  ): Promise<Response | null> {
    const serve = async (env: AnyEnv) =>
      embeddedCall(request, env, options) ?? app.fetch(request, env, undefined, options);
    return this.inRouter(site, serve, route);
  }

  /** Looks only at running members, and so wakes none. */
  hasClusterId(id: string, clusterId: string): boolean {
    return this.group(id).running.some((instance) => {
      const member = runningMemberOf(instance);
      return member && String(numericId(member.birth.groupId)) === clusterId;
    });
  }

  async inRouter<T>(
    site: number,
    work: (env: AnyEnv) => Promise<T>,
    route = new Route(),
  ): Promise<T | null> {
    if (this.down.has(site)) return null;
    const process = this.processAt(site);
    // workerd has no limit on calls, and one request that removes a node moves every tenant.
    const meter = new InvocationMeter(0, this.layout.nodes > 0 ? 'paid' : 'free');
    this.routes.set(meter, route);
    const env = this.envAt(site, () => {
      if (process.callsLeft-- === 0) this.crashRouter(site);
      return process.callsLeft < 0 ? null : meter;
    });
    const stale = this.staleLists.get(site);
    return Promise.race([
      process.crash.promise,
      running.run(process, work, { ...env, ...stale, route } as AnyEnv),
    ]);
  }

  /** The site's router keeps the present list of nodes until a call returns a newer one, or `work` is done. */
  async withStaleList(site: number, work: () => Promise<unknown>): Promise<void> {
    this.staleLists.set(site, listVars(nodeList(this.vars) as NodeList));
    await work();
    this.staleLists.delete(site);
  }

  crashRouter(site: number): void {
    const process = this.processAt(site);
    process.callsLeft = -1;
    process.crash.resolve(null);
    this.processes.delete(site);
  }

  crashRouterLater(site: number, calls: number): void {
    this.processAt(site).callsLeft = calls;
  }

  override group(id: string): Cluster {
    const known = this.groups.get(id);
    if (known) return known;
    const group = super.group(id);
    const end = (slot: number) => ({ site: this.siteOf(id, slot), slot: Math.max(slot, 0) });
    for (const how of ['refuse', 'drop', 'dropResponse'] as const)
      group[how] = ({ from, to }: Traffic) => this.isBlocked(how, id, end(from), end(to));
    group.hasRegions = this.layout.nodes === 0;
    group.countsCalls = id === systemTenant && this.layout.countsCalls === true;
    group.countsDepthAtGate = this.layout.nodes === 0;
    const { slowMs } = group;
    group.slowMs = (kind, ...slots) =>
      Math.max(slowMs(kind, ...slots), kind === 'commit' ? (this.layout.commitMs ?? 0) : 0);
    group.decodesMessages = false;
    group.hasRoom = this.layout.hasRoom;
    group.overrides = (instance) => this.controlPlaneOf(group, instance);
    group.taskObjects.send = ({ slot, meter }, report) => {
      const site = this.siteOf(id, slot);
      const env = this.envAt(site, () => meter);
      return running.run(this.processAt(site), exchangeTasks, env, id as TenantId, report);
    };
    this.onNewGroup(group);
    return group;
  }

  protected override optionsOf(id: string): ClusterOptions {
    return {
      tuning: snapshotTuning,
      latencyMs: (from, to) => this.delayMs(this.siteOf(id, from), this.siteOf(id, to)),
    };
  }

  protected override callMember(
    meter: InvocationMeter,
    from: number,
    name: string,
    url: string,
    init?: RequestInit,
    hint?: string,
  ): Promise<Response> {
    // A race among members has the same path, but these routers know their region and need none.
    if (url === memberPaths.nothing) this.onWakeCall();
    this.routes.get(meter)?.add(parseMemberName(name)?.tenant ?? '', url);
    const send = () =>
      this.overConnection(super.callMember(meter, from, name, url, init, hint), init);
    return meter.connections?.run(send, init?.signal) ?? send();
  }

  /** Runs the member's calls to the control plane in its isolate. */
  private controlPlaneOf(group: Cluster, instance: Instance): ControlPlane {
    const id = group.tenant as TenantId;
    const site = this.siteOf(id, instance.slot);
    const env = {
      ...this.envOf(instance, id),
      ...this.envAt(
        site,
        () => {
          if (!instance.isStopped) group.onStep(instance.slot);
          return instance.isStopped ? null : instance.meter;
        },
        (send) => group.throughGate(instance, send),
      ),
      ...bucketsOf(this.envOf(instance, id)),
    } as AnyEnv;
    // A node is one process. On Cloudflare, a member need not share an isolate with anything.
    const isolate = this.layout.nodes > 0 ? this.processAt(site) : new Isolate();
    const run = <T>(work: () => T) => running.run(isolate, work);
    const start = (work: () => Promise<void>) =>
      void run(work).catch((error) => console.error(error));
    const control = this.newControl(id, instance, () => env);
    const served = { id, counters: instance.counters, isSampled: false };
    this.served.push(served);
    return {
      ...this.servicesOf(id, instance, env, control, run),
      depth: () => instance.invocation.assumedDepth,
      runJobs: (health) => start(() => control.runJobs(health)),
      reportUsage: (usage) => run(() => control.reportUsage(usage)).catch(() => false),
      reportUnresponsiveVoter: (name, isDamaged = false) => {
        if (isDamaged) this.onDamageReport(group, instance.slot);
        start(() => control.reportUnresponsiveVoter(id, name, isDamaged));
      },
      onMemberStart: (learners) =>
        queueMicrotask(() => {
          served.isSampled ||= !runningMemberOf(instance)?.machine.settings.current;
          run(() => control.onMemberStart(id, learners));
        }),
      checkFounding: () => run(() => control.checkFounding(id, instance.invocation.depth)),
    };
  }

  /** Returns the product's own services. `run` selects the isolate of the member's node. */
  private servicesOf(
    tenant: TenantId,
    instance: Instance,
    env: AnyEnv,
    control: MemberControl,
    run: <T>(work: () => T) => T,
  ): Services {
    const { slot: place, counters } = instance;
    /** Nothing resumes an instance that has stopped. */
    const whileRunning = <T>(work: () => Promise<T>) =>
      run(work).finally(() => instance.isStopped && new Promise(() => {}));
    const member = {
      env,
      name: { tenant, place, suffix: suffixOf(env, tenant, place) },
      counters,
      now: () => instance.clock.now(),
      isClockWrong: (isRecovered: boolean) => whileRunning(() => control.isClockWrong(isRecovered)),
    };
    const {
      sharedLink: _link,
      registerGauges: _gauges,
      ...services
    }: NodeServices = this.layout.nodes > 0 ? nodeHosting(member).services : cloudflareServices;
    const { clockSetAt, load, returnCheck: check } = services;
    return {
      ...services,
      clockSetAt: clockSetAt && (() => whileRunning(clockSetAt)),
      load: () => run(load),
      returnCheck: check && {
        isDue: () => run(check.isDue),
        complete: () => run(check.complete),
        isSilent: (slot) => run(() => check.isSilent(slot)),
        recordQuery: (...query) => run(() => check.recordQuery(...query)),
      },
    };
  }

  /** The gate matters only for the depth of calls, which has no limit between nodes. */
  private envAt(site: number, caller: () => InvocationMeter | null, gate?: Gate): AnyEnv {
    const env = this.envFor(caller, -site, this.layout.nodes === 0 ? gate : undefined);
    if (this.layout.nodes === 0)
      return {
        ...env,
        ...bucketsOf(env),
        routerRegion: regions[site - 1]?.replace('apac', 'apac-se'),
      } as AnyEnv;
    const fetch = (url: string, init: RequestInit = {}) => {
      const headers = new Headers(init.headers);
      const to = Number(headers.get(nodeHeaders.node));
      // A stale router does not reach the node that has inherited a removed node's slots.
      const hasLeft = this.list !== null && isRemoved(this.list, to);
      if (headers.has(nodeHeaders.member) && !hasLeft) return env.NETWORK?.fetch(url, init);
      return this.overConnection(this.callNode(site, to, url), init);
    };
    const notes = async (url: string, init?: RequestInit) => {
      if (url.endsWith('/nodes.json')) this.storeList(site, init?.body as string);
      if (url.endsWith(`/${slotNotesDirectory}/`))
        return Response.json(
          this.notedSlots(site).map(({ tenant, place }) => ({ name: `${tenant}.${place}` })),
        );
      const [, id] = url.split('/tenants/');
      if (id && init?.method === 'PUT') this.hostedAt(site).add(id);
      if (id) return new Response(null, { status: this.hostedAt(site).has(id) ? 200 : 404 });
      return Response.json([...this.hostedAt(site)].map((name) => ({ name })));
    };
    return { ...env, NODE: String(site), NETWORK: { fetch }, NOTES: { fetch: notes } } as AnyEnv;
  }

  /** A real node also has notes for tombstones, but only those of slots with data may be relied on. */
  private notedSlots(site: number) {
    return this.slotsAt(site)
      .filter(([group, slot]) => holdsData(group, slot))
      .map(([{ tenant }, place]) => ({ tenant, place }));
  }

  private storeList(site: number, text: string): void {
    const list = JSON.parse(text) as NodeList;
    const stale = this.staleLists.get(site);
    adoptList(this.vars, list);
    if (stale) adoptList(stale, list);
  }

  private async callNode(from: number, to: number, url: string): Promise<Response> {
    const is = (how: Block['how']) =>
      this.isBlocked(how, '', { site: from, slot: 0 }, { site: to, slot: 0 });
    await this.sleep(2 * this.delayMs(from, to));
    if (is('refuse')) throw new Error('connection refused');
    if (is('drop') || is('dropResponse')) return new Promise(() => {});
    const [, id] = url.split(slotsPath);
    if (id && !this.olderNodes.has(to))
      return Response.json(this.notedSlots(to).filter(({ tenant }) => tenant === id));
    if (url.endsWith(rebuildPaths.state))
      return Response.json(await this.inRouter(to, rebuildState));
    if (url.endsWith(tenantsPath)) return Response.json([...this.hostedAt(to)]);
    return new Response(null, {
      status: pingStatus,
      headers: { [nodeHeaders.nodes]: encodeList(this.vars), [nodeHeaders.time]: String(dateMs()) },
    });
  }

  private overConnection(
    response: Promise<Response>,
    { signal }: RequestInit = {},
  ): Promise<Response> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => reject(new Error('connection lost')), connectionMs);
      signal?.addEventListener('abort', () => reject(signal.reason));
      void response.then(resolve, reject).then(() => clearTimeout(timer));
    });
  }

  private isBlocked(how: Block['how'], id: string, from: End, to: End): boolean {
    const isDown = ({ site }: End) =>
      site === 0 || this.down.has(site) || (this.list !== null && isRemoved(this.list, site));
    if (how === 'refuse' && (isDown(from) || isDown(to))) return true;
    for (const block of this.blocks)
      if (block.how === how && block.affects(id, from, to)) return true;
    return false;
  }

  private delayMs(from: number, to: number): number {
    return from === to ? 1 : Math.round(this.layout.distanceMs * (1 + this.world.random() / 4));
  }

  private processAt(site: number): Process {
    if (!this.processes.has(site)) this.processes.set(site, new Process());
    return this.processes.get(site) as Process;
  }

  private hostedAt(site: number): Set<string> {
    if (!this.hosted.has(site)) this.hosted.set(site, new Set());
    return this.hosted.get(site) as Set<string>;
  }
}

/** One bucket serves the jurisdiction too. */
const bucketsOf = ({ BACKUPS }: AnyEnv) => ({ BACKUPS, BACKUPS_EU: BACKUPS });

export const peerUrlOf = (node: number) => `http://n${node}:2380`;

const listVars = (list: NodeList): ListEnv => ({ NODES: JSON.stringify(list), listCache: {} });

const servingSince = 1;

function hostingVars(count: number): Partial<AnyEnv> {
  if (count === 0) return { routing: cloudflareRouting };
  const numbers = Array.from({ length: count }, (_, at) => at + 1);
  const ring = numbers.map((node) => ({ node, since: 1 }));
  const nodes = numbers.map((number) => ({ number, name: `n${number}`, url: peerUrlOf(number) }));
  return {
    routing: nodeRouting,
    ...listVars({ version: 1, next: count + 1, ring, nodes }),
    SERVING_SINCE: String(servingSince),
    SERVING_TIME: { fetch: async () => new Response(String(dateMs() - servingSince)) },
  };
}

/** Stands in for the embedded store, which alone has these routes. Unless `options` has the tenant's ID, that must be its name. */
function embeddedCall(
  request: Request,
  env: AnyEnv,
  options: RouterOptions | undefined,
): Promise<Response> | undefined {
  const [, name, path = '', query = ''] =
    /\/t\/(\w+)(\/procedure|\/commit)\??(.*)$/.exec(request.url) ?? [];
  if (name === undefined) return undefined;
  const site = { name, path, query, base: '', namedBy: 'path' } as const;
  const runtime = { options: {}, keepGoing() {}, keepBatch: null, abort() {} };
  const { id = name } = Object(options?.onlyTenant);
  return serveProcedure(request, env, id as TenantId, site, runtime);
}
