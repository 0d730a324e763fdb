/**
 * A group of cores in virtual time: storage that survives, instances that stop, messages in a pool.
 *
 * A turn is what the host does (docs/decisions/host.md): one input, take(), persist, apply, and
 * only then do messages become sendable. Nothing is delivered and no time passes unless a test
 * requests it.
 */
import { allMembers } from '../../../src/raft/configuration.ts';
import { type ProposeResult, RaftCore } from '../../../src/raft/core.ts';
import { joinEffects } from '../../../src/raft/effects.ts';
import type { TransferResult } from '../../../src/raft/leadership.ts';
import type { MembershipResult } from '../../../src/raft/membership.ts';
import { type Settings, unlimitedLinks } from '../../../src/raft/settings.ts';
import type {
  Configuration,
  Effects,
  Entry,
  LogIndex,
  MemberId,
  Message,
} from '../../../src/raft/types.ts';
import { Random } from '../../support/random.ts';
import { Checks, describe } from './checks.ts';
import { writes } from './effects.ts';
import { Network } from './network.ts';
import { ownedReader, type Start, type Storage, startingStorage } from './storage.ts';

export interface GroupOptions {
  readonly start?: Readonly<Record<string, Start>>;
  readonly voters?: string;
  readonly outgoing?: string;
  readonly learners?: string;
  readonly settings?: Partial<Settings>;
  readonly seed?: number;
  /** Where the members' random waits come from, instead of the seed. */
  readonly random?: Random;
  /** How long each message takes in pass() and settle(). */
  readonly latencyMs?: number;
}

/** One instance of a member, with the memory that is lost when it stops. */
export interface Instance {
  readonly id: MemberId;
  readonly boot: number;
  readonly core: RaftCore;
  /** A newer instance has started, so this one can no longer persist anything. */
  superseded: boolean;
  ended: boolean;
  /** Its boot number is durable; it is written with the first message of the instance. */
  bootSaved: boolean;
  /** It cannot apply, so it must never lead again in this instance. */
  stoodDown: boolean;
}

export interface GrantedRead {
  readonly by: MemberId;
  readonly id: number;
  readonly index: LogIndex;
}

// biome-ignore lint/suspicious/noConfusingVoidType: most inputs return nothing, and say so.
type Input = (core: RaftCore) => Effects | void;

/** More turns than this without time passing indicate a busy loop. */
const turnsPerInstantMax = 5_000;

/** 'ABC' is a group of three. */
export function members(names: string): MemberId[] {
  return [...names] as MemberId[];
}

export class Group extends Network {
  now = 1_000;
  readonly configuration: Configuration;
  readonly granted: GrantedRead[] = [];
  readonly dropped: number[] = [];
  readonly zombies: Instance[] = [];
  readonly checks: Checks;
  /** False if the test breaks an invariant on purpose, by rolling back storage. */
  isChecked = true;
  /** Called for every turn once it is durable, before its messages are sent. */
  onTurn: (instance: Instance, effects: Effects) => void = () => {};
  readonly random: Random;
  private readonly instances = new Map<MemberId, Instance>();
  private readonly storages = new Map<MemberId, Storage>();
  private readonly settings: Partial<Settings>;
  private readonly latencyMs: number;
  private nextReadId = 1;
  /** The most entries that a turn applies. The others are handed back. */
  appliesMax = Number.POSITIVE_INFINITY;
  /** Clients wait at every member for what is committed. */
  isAwaited = false;
  /** The slack of each slow member. */
  readonly slackMs = new Map<string, number>();

  constructor(options: GroupOptions = {}) {
    const configuration = {
      voters: members(options.voters ?? 'ABC'),
      outgoing: members(options.outgoing ?? ''),
      learners: members(options.learners ?? ''),
    };
    super(allMembers(configuration));
    this.configuration = configuration;
    this.checks = new Checks(configuration);
    // Most tests check what each follower is sent and applies, not when.
    this.settings = { lateMs: 0, applyLateMs: 0, ...options.settings };
    this.latencyMs = options.latencyMs ?? 0;
    this.random = options.random ?? new Random(options.seed ?? 1);
    for (const id of this.ids) {
      this.storages.set(id, startingStorage(this.configuration, options.start?.[id] ?? {}, id));
      this.begin(id);
    }
  }

  instance(name: string): Instance {
    const instance = this.instances.get(name as MemberId);
    if (!instance) throw new Error(`no member ${name}`);
    return instance;
  }

  core(name: string): RaftCore {
    return this.instance(name).core;
  }

  storage(name: string): Storage {
    const storage = this.storages.get(name as MemberId);
    if (!storage) throw new Error(`no member ${name}`);
    return storage;
  }

  /**
   * The durable log as a string, with entries separated by spaces: '1:' is a no-op of term 1, '2:x'
   * is data.
   */
  logOf(name: string): string {
    return this.storage(name)
      .log.map(({ term, payload }) => `${term}:${describe(payload)}`)
      .join(' ');
  }

  // Inputs, each a turn of its own.

  propose(name: string, text = 'x'): ProposeResult {
    let result: ProposeResult | null = null;
    const data = new TextEncoder().encode(text);
    this.turn(this.instance(name), (core) => {
      // As the host does: the first take() may commit what makes room for this one.
      const effects = core.take();
      result = core.propose(data, this.now);
      return effects;
    });
    return result ?? { ok: false, reason: 'notLeader' };
  }

  /** The id of the read, or null when it was refused. */
  read(name: string): number | null {
    const id = this.nextReadId;
    this.nextReadId += 1;
    const instance = this.instance(name);
    let taken = false;
    this.checks.readBegins(`${id}`);
    this.turn(instance, (core) => {
      taken = core.readIndex(id, this.now);
    });
    return taken ? id : null;
  }

  /** Requests a membership change. Members are given as strings like 'ABC'. */
  change(name: string, voters: string, learners = ''): MembershipResult {
    let result: MembershipResult = { ok: false, reason: 'notLeader' };
    const target = { voters: members(voters), learners: members(learners) };
    this.turn(this.instance(name), (core) => {
      result = core.changeMembership(target, this.now);
    });
    return result;
  }

  transfer(name: string, to: string): TransferResult {
    let result: TransferResult = 'notLeader';
    this.turn(this.instance(name), (core) => {
      result = core.transferLeader(to as MemberId, this.now);
    });
    return result;
  }

  /** True when the log became shorter. */
  compact(name: string, index: number): boolean {
    const instance = this.instance(name);
    const start = instance.ended ? null : instance.core.compactTo(index);
    if (start) this.storage(name).compact(start);
    return start !== null;
  }

  repair(name: string, isIdle = true): void {
    this.turn(this.instance(name), (core) => core.repair(this.now, isIdle));
  }

  suspect(name: string): void {
    this.turn(this.instance(name), (core) => core.suspectLeader(core.term, this.now));
  }

  unreachable(at: string, peer: string): void {
    this.turn(this.instance(at), (core) => core.peerUnreachable(peer as MemberId, this.now));
  }

  /** As the host does it: while it applies, after take() and before the next turn. */
  standDown(name: string): void {
    const instance = this.instance(name);
    instance.core.standDown();
    instance.stoodDown = true;
  }

  tick(name: string): void {
    this.turn(this.instance(name), (core) => core.tick(this.now));
  }

  /** Gives messages to the instance they are meant for, in one turn; the pool does not matter. */
  step(...messages: Message[]): void {
    const [first] = messages;
    const instance = first && this.receiver(first);
    if (!instance) return;
    // The record that adopts a fresh incarnation comes with a leader's message.
    if (messages.some(({ type }) => type === 'append' || type === 'snapshot'))
      this.storage(instance.id).isAdopted = true;
    this.turn(instance, (core) => {
      for (const message of messages) {
        if (this.receiver(message) !== instance) continue;
        this.checks.readReplyArrives(instance, message);
        core.step(message, this.now);
      }
    });
  }

  // The network.

  /** Delivers everything in the pool, and the messages that this causes, if they match. */
  settle(matches: (message: Message) => boolean = () => true): void {
    for (let count = 0; count < turnsPerInstantMax; count += 1) {
      const at = this.pool.findIndex(matches);
      const message = this.pool[at];
      if (!message) return;
      this.pool.splice(at, 1);
      this.step(message);
    }
    throw new Error('messages without end');
  }

  // Time.

  /** Lets time pass: deadlines fire in order, messages arrive after their latency. */
  pass(ms: number, isDone: () => boolean = () => false): boolean {
    const until = this.now + ms;
    for (let turns = 0; ; turns += 1) {
      if (isDone()) return true;
      if (turns > turnsPerInstantMax * 10) throw new Error('turns without end');
      if (this.fireDue()) continue;
      if (this.pool.length > 0) {
        const generation = this.pool.splice(0);
        this.now = Math.min(until, this.now + this.latencyMs);
        for (const message of generation) this.step(message);
        continue;
      }
      const next = this.nextDeadline();
      if (next === null || next > until) break;
      this.now = next;
    }
    this.now = until;
    return isDone();
  }

  /** The earliest deadline of a running member, or null if all are idle. */
  nextDeadline(names: readonly string[] = this.ids): number | null {
    const deadlines = names
      .map((name) => this.instance(name))
      .map(({ core, ended }) => (ended ? null : core.nextDeadline()))
      .filter((at) => at !== null);
    return deadlines.length > 0 ? Math.min(...deadlines) : null;
  }

  get isIdle(): boolean {
    return this.pool.length === 0 && this.nextDeadline() === null;
  }

  private fireDue(): boolean {
    let fired = false;
    for (const id of this.ids) {
      for (let times = 0; (this.nextDeadline([id]) ?? Infinity) <= this.now; times += 1) {
        if (times > turnsPerInstantMax) throw new Error(`${id}: a deadline that does not move`);
        this.tick(id);
        fired = true;
      }
    }
    return fired;
  }

  // Instances.

  /** Adds a slot with a fresh incarnation: it knows the founding configuration and nothing else. */
  join(name: string): void {
    const id = name as MemberId;
    this.ids.push(id);
    const storage = startingStorage(this.configuration, {}, id);
    storage.isAdopted = false;
    this.storages.set(id, storage);
    this.begin(id);
  }

  /** Restarts the members, which lose their memory and keep their storage. */
  restart(...names: string[]): void {
    for (const name of names) {
      this.instance(name).ended = true;
      if (this.storage(name).removalReason === null) this.begin(name as MemberId);
    }
  }

  /** The object ends in the middle of a turn: nothing of it was persisted, nothing was sent. */
  crashDuring(name: string, input: (core: RaftCore) => void): void {
    const instance = this.instance(name);
    input(instance.core);
    instance.core.take();
    this.restart(name);
  }

  /** A new instance begins while the old one still runs; returns the old one. */
  supersede(name: string): Instance {
    const old = this.instance(name);
    old.superseded = true;
    this.zombies.push(old);
    this.begin(name as MemberId);
    return old;
  }

  /** The input may return effects that it took itself: they belong to the same turn. */
  turn(instance: Instance, input: Input): void {
    const storage = this.storage(instance.id);
    if (instance.ended || !storage.isAdopted) return;
    const before = this.checks.before(instance);
    const effects = this.runCore(instance, input);
    if (!effects) return;
    if (effects.lost) {
      this.checks.loses(instance, storage);
      this.retire(instance, 'lost');
      return;
    }
    if (this.isChecked) this.checks.persists(instance.id, storage, effects);
    storage.persist(effects);
    if (effects.messages.length > 0 && !instance.bootSaved) {
      storage.boot = instance.boot;
      instance.bootSaved = true;
    }
    if (effects.committed.length > 0) this.apply(instance, storage, effects.committed);
    if (effects.closeSnapshot) storage.snapshot = null;
    if (effects.openSnapshot) instance.core.snapshotOpened(storage.openSnapshot());
    if (this.isChecked) this.checks.after(instance, storage, effects, before);
    if (this.isChecked && !instance.superseded)
      this.checks.checkProgress(instance, (id) => this.storage(id));
    this.onTurn(instance, effects);
    for (const message of effects.messages) this.fillAndPost(instance, storage, message);
    if (effects.removed) {
      this.checks.leaves(instance, storage);
      this.retire(instance, 'removed');
    }
    for (const { id, index } of effects.reads) {
      this.checks.readGranted(`${id}`, index);
      this.granted.push({ by: instance.id, id, index });
    }
    this.dropped.push(...effects.droppedReads);
  }

  /**
   * Returns null if a superseded instance touched storage. That instance stops, and its turn is
   * discarded.
   */
  private runCore(instance: Instance, input: Input): Effects | null {
    try {
      const first = input(instance.core);
      const last = instance.core.take();
      const effects = first ? joinEffects(first, last) : last;
      if (!instance.superseded || !writes(effects, instance)) return effects;
    } catch (error) {
      if (!instance.superseded) throw error;
    }
    instance.ended = true;
    return null;
  }

  private retire(instance: Instance, reason: 'lost' | 'removed'): void {
    this.storage(instance.id).removalReason = reason;
    instance.ended = true;
  }

  /**
   * Adds the chunk to a snapshot message when it is sent. Nothing is sent for a closed snapshot.
   */
  private fillAndPost(instance: Instance, storage: Storage, message: Message): void {
    if (message.type !== 'snapshot') this.post(message);
    else if (!instance.superseded) {
      const chunk = storage.chunk(message.snapshot.id, message.cursor);
      if (chunk) this.post({ ...message, chunk });
    }
  }

  private apply(instance: Instance, storage: Storage, committed: readonly Entry[]): void {
    for (const { index, term } of committed.slice(0, this.appliesMax)) {
      if (index !== storage.applied + 1 || storage.term(index) !== term)
        throw new Error(`${instance.id} applies ${index} after ${storage.applied}`);
      storage.applied = index;
    }
    instance.core.applied(storage.applied);
    instance.core.handBack(committed.slice(this.appliesMax));
  }

  /**
   * Replies go to the instance that sent the request. All other messages go to the newest instance.
   */
  private receiver(message: Message): Instance | undefined {
    if ('toBoot' in message) {
      const requester = this.zombies.find(
        ({ id, boot, bootSaved, ended }) =>
          id === message.to && boot === message.toBoot && bootSaved && !ended,
      );
      if (requester) return requester;
    }
    return this.instances.get(message.to);
  }

  private begin(id: MemberId): void {
    const storage = this.storage(id);
    const boot = storage.boot + 1;
    const owner = { superseded: false };
    const config = {
      self: id,
      bootState: storage.bootState(),
      log: ownedReader(storage, owner),
      settings: this.settings,
      isAwaited: () => this.isAwaited,
      links: { ...unlimitedLinks, slackMs: () => this.slackMs.get(id) ?? 0 },
    };
    const core = new RaftCore(config, boot, () => this.random.next(), this.now);
    const flags = { ended: false, bootSaved: false, stoodDown: false };
    this.instances.set(id, Object.assign(owner, { id, boot, core, ...flags }));
  }
}

/** Returns an idle group led by this member, with an empty record of sent messages. */
export function groupLedBy(name: string, options: GroupOptions = {}): Group {
  const group = new Group(options);
  group.suspect(name);
  if (!group.pass(20_000, () => group.core(name).role === 'leader'))
    throw new Error(`${name} does not lead`);
  group.pass(20_000, () => group.isIdle);
  // Enough time passes that no member trusts the leader because of recent contact.
  group.now += 1_000;
  group.sent = [];
  return group;
}

/**
 * A leads. `backup` is its storage from three restarts ago, and all members have seen the later
 * instances.
 */
export function withOldBackup(): { readonly group: Group; readonly backup: Storage } {
  const group = groupLedBy('A');
  const backup = group.storage('A').copy();
  for (let time = 0; time < 3; time += 1) {
    group.restart('A');
    group.propose('A');
    group.pass(1_000);
  }
  return { group, backup };
}
