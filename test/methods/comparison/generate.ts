/** Chooses a program's scenarios. All combinations of the conditions would be billions. */
import { crc32 } from 'node:zlib';
import { Random } from '../../support/random.ts';
import {
  allows,
  type Choices,
  type Condition,
  type Conditions,
  faults,
  isPossible,
  namesIn,
  parseScenario,
  type Scenario,
  surroundings,
} from './scenario.ts';

type Row = Partial<Conditions>;
/** The values that a program can meet. */
export type Space = Required<Choices>;

function product(space: Space, names: readonly Condition[]): Row[] {
  const extend = (rows: Row[], name: Condition) =>
    rows.flatMap((row) => space[name].map((value) => ({ ...row, [name]: value })));
  return names.reduce(extend, [{}]).filter(isPossible);
}

/** Returns rows that have, for each set of conditions, every possible combination of its values. */
export function cover(space: Space, sets: readonly Condition[][], random: Random): Row[] {
  const shuffled = <T>(list: readonly T[]) =>
    list
      .map((item) => ({ item, rank: random.next() }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ item }) => item);
  const keyOf = (row: Row, set: Condition[]) => set.map((name) => name + row[name]).join();
  const missing = new Map(
    sets.flatMap((set) => shuffled(product(space, set)).map((row) => [keyOf(row, set), row])),
  );
  const names = [...new Set(sets.flat())];
  if (names.some((name) => space[name].length === 0)) return [];
  const optionsFor = (row: Row, name: Condition) =>
    space[name].map((value): Row => ({ ...row, [name]: value })).filter(isPossible);

  /** Gives each open condition the value that covers the most, and backtracks at a dead end. */
  const complete = (row: Row, [name, ...rest]: Condition[]): Row | undefined => {
    if (!name) return row;
    const ready = sets.filter(
      (set) => set.includes(name) && !set.some((other) => rest.includes(other)),
    );
    const ranked = shuffled(optionsFor(row, name))
      .map((next) => ({ next, gain: ready.filter((set) => missing.has(keyOf(next, set))).length }))
      .sort((a, b) => b.gain - a.gain);
    for (const { next } of ranked) {
      const done = complete(next, rest);
      if (done) return done;
    }
    return undefined;
  };

  // Most requirements involve these conditions, so choosing them first keeps dead ends short.
  const first = (['opening', 'settings', 'credential', 'tenant', 'past', 'fault'] as const).filter(
    (name) => names.includes(name),
  );
  const rows: Row[] = [];
  for (const part of missing.values()) {
    const row = complete(
      part,
      [...new Set([...first, ...shuffled(names)])].filter((name) => !(name in part)),
    );
    if (!row) continue;
    for (const set of sets) missing.delete(keyOf(row, set));
    rows.push(row);
  }
  return rows;
}

interface Crossing {
  /** Every combination of values occurs for each of these sets. The other conditions stay plain, or they could hide a difference. */
  readonly sets: readonly Condition[][];
  readonly only?: Choices;
}

const each = (names: readonly Condition[]) => names.map((name) => [name]);

const crossings: readonly Crossing[] = [
  // Time limits.
  { sets: [['rival', 'link', 'timeout']] },
  // How a router finds the tenant.
  {
    sets: [['settings', 'past', 'router', 'size']],
    only: {
      settings: ['cloudflare', 'standalone'],
      past: ['restored', 'name-reused'],
      router: ['new', 'stale'],
    },
  },
  // How a client recognizes the tenant.
  {
    sets: [
      ['past', 'tenant'],
      ['past', 'headers'],
      ['past', 'client'],
    ],
  },
  // A retry may have guessed the tenant's ID.
  {
    sets: [['past', 'headers', 'step', 'fault']],
    only: { past: ['restored'], headers: ['dropped'], fault: ['lost-response'] },
  },
  // A retry has less time than the first attempt.
  {
    sets: [['timeout', 'step', 'fault']],
    only: { timeout: ['call-2s'], fault: ['lost-response'] },
  },
  // A retry may have another token.
  {
    sets: [['credential', 'step', 'fault']],
    only: { fault: ['lost-response'], credential: ['api-tokens', 'jwts', 'jwt-users', 'logins'] },
  },
  {
    sets: [
      ['fault', 'step'],
      ['fault', 'lasts'],
      ['rival', 'step', 'lasts'],
    ],
  },
  // Random mixtures with every value. Each program and each seed has others.
  { sets: each(namesIn(surroundings)) },
  { sets: each([...namesIn(faults), ...namesIn(surroundings)]) },
];

/** Every sample includes these scenarios, because few others check the same guarantees. */
const pinned = [
  'put,fault=503',
  'put,tenant=default,past=restored,credential=api-token,router=new',
  'put-once,timeout=call-2s,fault=lost-response',
  'list,size=large',
  'lease,fault=404,step=3',
  'watch-from-now,fault=lost-event',
].map(parseScenario);

export const pinnedOf = (name: string) => pinned.filter(({ program }) => program === name);

function narrowed(space: Space, only: Choices = {}): Space {
  const entries = Object.entries({ ...space, fault: space.fault.slice(1) }).map(
    ([name, values]) => [name, values.filter((value) => allows(only, { [name]: value }))],
  );
  return Object.fromEntries(entries);
}

/** Each program has its own random sequence, so that adding one changes no other program's scenarios. */
export function generate(base: Scenario, space: Space, seed: number, percent: number): Scenario[] {
  const random = new Random(crc32(base.program, seed >>> 0));
  return crossings
    .flatMap(({ sets, only }) => cover(narrowed(space, only), sets, random))
    .map((row) => ({ ...base, ...row }))
    .filter((row) => isPossible(row) && random.next() * 100 < percent);
}

/** The scenarios that differ from this one in a single condition, or in their fault. */
export function neighborsOf(scenario: Scenario, space: Space): Scenario[] {
  const varied = namesIn(surroundings).flatMap((name) => product(space, [name]));
  const struck = product({ ...space, step: [...space.step, 'added'] }, ['fault', 'step']);
  return [...varied, ...struck].map((row) => ({ ...scenario, ...row })).filter(isPossible);
}
