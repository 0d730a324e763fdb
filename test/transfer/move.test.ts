/** A move from Workers KV: the binding's fallback and `quorate move-kv`, against the router and a real group. */

import { text } from 'node:stream/consumers';
import { fromBinary } from '@bufbuild/protobuf';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { Connection } from '../../cli/commands/connection.ts';
import { requestJson, warnOfMoves } from '../../cli/commands/requests.ts';
import { type MoveFlags, moveKeys } from '../../cli/commands/transfer/move.ts';
import { connectAdmin } from '../../client/entries/admin.ts';
import { type KvListOptions, type KvNamespace, kvNamespace } from '../../client/entries/kv.ts';
import { type Client, connect } from '../../client/index.ts';
import { callsTo } from '../../client/options.ts';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { memberPaths } from '../../src/common/protocol/member.ts';
import { sleep } from '../../src/common/runtime/clock.ts';
import { withConfig } from '../../src/common/settings/config.ts';
import { innermost } from '../../src/kv/commands/table.ts';
import { problem } from '../../src/router/routing/problems.ts';
import { Export } from '../../src/transfer/export.ts';
import { checkMove, movingNamespace } from '../../src/transfer/move/fallback.ts';
import { ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { Random } from '../support/random.ts';
import { createRouter } from '../support/router.ts';
import { seedsFor } from '../support/seed.ts';

interface Value {
  readonly value: string;
  readonly metadata?: unknown;
  readonly expiration?: number | undefined;
}

/** A read-only Workers KV. Like Cloudflare's, its pages can be short or empty. */
class Values extends Map<string, Value> {
  live(name: string): Value | undefined {
    const found = this.get(name);
    return (found?.expiration ?? Infinity) * 1_000 > Date.now() ? found : undefined;
  }

  names(): string[] {
    return [...this.keys()].sort((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
  }

  readonly namespace = {
    get: async (name: string) => this.live(name)?.value ?? null,
    getWithMetadata: async (name: string, type?: string) => {
      const { value = null, metadata = null } = this.live(name) ?? {};
      return { value: type === 'stream' ? new Response(value).body : value, metadata };
    },
    list: async ({ prefix, cursor }: KvListOptions) => {
      const rest = this.names().filter((name) => name.startsWith(prefix ?? ''));
      const end = Number(cursor ?? 0) + 50;
      const keys = rest.slice(end - 50, end).flatMap((name) => {
        const { value, ...details } = this.live(name) ?? { value: null };
        return value === null ? [] : { name, ...details };
      });
      return { keys, list_complete: end >= rest.length, cursor: String(end) };
    },
  } as unknown as KVNamespace;
}

type Hook = (request: string, send: () => Promise<Response>) => Promise<Response>;
const app = createRouter();
const prefix = 'ns/';
const passOn: Hook = (_, send) => send();
let fake: ManualFleet['fake'];
let old: Values;
let db: Client;
let kv: KvNamespace;
let output: string[];
/** The destination that the deployment names. */
let destination: string;
/** Sees each request of the binding. */
let onBinding: Hook;
let serviceFor: (hook: Hook) => { fetch(url: string, init?: RequestInit): Promise<Response> };

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['Date'], now: Math.ceil(Date.now() / 1_000) * 1_000 });
  [old, output, onBinding] = [new Values(), [], passOn];
  destination = `default/${prefix}`;
  const vars = { MEMBERS: '1', QUORATE_OLD_KV: old.namespace };
  const fleet = new ManualFleet(vars, { isRealTime: true });
  fake = fleet.fake;
  const { onOtherRequest } = fake;
  // The fleet drops the headers that ask for a member's size.
  fake.onOtherRequest = (name, path, body) =>
    name === 'default/1' && path === memberPaths.status
      ? Response.json(fleet.group('default').instance(1).member.status(true, true))
      : onOtherRequest(name, path, body);
  const envFor = (url: string) =>
    /old-kv|moves|revert/.test(url) ? withConfig(fake.env, { oldKvTo: destination }) : fake.env;
  serviceFor = (hook) => ({
    fetch: (url, init = {}) =>
      hook(`${url} ${init.body}`, async () => app.request(url, init, envFor(url))),
  });
  db = connect(
    serviceFor((...args) => onBinding(...args)),
    { token: 'secret' },
  );
  kv = movingNamespace({ db, prefix, old: () => old.namespace });
  for (const method of ['log', 'warn', 'error'] as const)
    vi.spyOn(console, method).mockImplementation((line) => void output.push(line));
  vi.spyOn(process.stderr, 'write').mockImplementation((line) => output.push(String(line)) > 0);
});

afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

const move = (flags: MoveFlags = {}, hook = passOn) =>
  moveKeys({ isJson: false } as Connection, { force: true, ...flags }, (options) => ({
    calls: callsTo(serviceFor(hook), { token: 'secret', ...options }),
  }));
const inSeconds = (seconds: number) => Math.round(Date.now() / 1_000) + seconds;
const skip = (seconds: number) => vi.setSystemTime(Date.now() + seconds * 1_000);
const isCopy = (request: string) => request.includes('"copied"');
const killed = () => problem('permission-denied', 'killed');
const storedKeys = async () => (await db.list({ prefix })).items.map(({ key }) => key);

const revision = async () => (await db.list({ prefix }, { limit: 1 })).revision;

/** Returns what `status` prints. */
async function warnings(at?: number): Promise<string> {
  output = [];
  await warnOfMoves({ calls: callsTo(serviceFor(passOn), { token: 'secret' }) }, at);
  return output.join();
}

/** Returns a hook that runs `work` before the first request that matches. */
function before(matches: (request: string) => boolean, work: () => unknown): Hook {
  let done: unknown;
  return async (request, send) => {
    if (matches(request) && !done) {
      done = true;
      await work();
    }
    return send();
  };
}

async function listAll(from: KvNamespace, options: KvListOptions = {}): Promise<string[]> {
  const page = await from.list(options);
  const rest = page.list_complete ? [] : await listAll(from, { ...options, cursor: page.cursor });
  if (rest.length > 0) expect(page.keys).toHaveLength(options.limit ?? 1_000);
  return [...page.keys.map(({ name }) => name), ...rest];
}

it.each(seedsFor(1))(
  'loses and revives nothing under puts, deletes and expiry, although it is interrupted twice (seed %i)',
  { tags: ['long'] },
  async (seed) => {
    const random = new Random(seed);
    const names = Array.from(
      { length: 180 },
      (_, i) => `${random.pick(['a', '\uffee', '😀'])}${i}`,
    );
    const randomValue = (): Value => ({
      value: String(random.next()),
      ...random.pick([{}, { metadata: random.next() }]),
      ...random.pick([{}, { expiration: inSeconds(random.pick([20, 60, 100, 1_000])) }]),
    });
    const model = new Values();
    for (const name of names.slice(20)) old.set(name, randomValue());
    for (const entry of old) model.set(...entry);

    async function expectModel(from: KvNamespace, some: string[]) {
      const wanted = some.map((name) => {
        const { value, metadata = null } = model.live(name) ?? {};
        return [name, value === undefined ? null : { value, metadata }] as const;
      });
      expect(await from.getWithMetadata(some)).toEqual(new Map(wanted));
    }
    async function expectAll(from: KvNamespace) {
      await expectModel(from, names);
      const live = model.names().filter((name) => model.live(name));
      expect(await listAll(from, { limit: random.pick([17, 60, 1_000]) })).toEqual(live);
    }
    async function write() {
      const name = random.pick(names);
      if (random.next() < 0.5) {
        model.delete(name);
        await kv.delete(name);
      } else {
        const { value, ...options } = randomValue();
        model.set(name, { value, ...options });
        await kv.put(name, value, options);
      }
      await expectModel(kv, [name, random.pick(names), random.pick(names)]);
    }
    // The application writes between each of the command's reads and the write that depends on it.
    let writes = Promise.resolve();
    const busy: Hook = async (request, send) => {
      const count = request.includes('/admin/') ? Number(random.next() < 0.1) : 2;
      for (let index = 0; index < count; index += 1) writes = writes.then(write);
      await writes;
      return send();
    };

    for (let count = 0; count < 10; count += 1) await write();
    for (const isApplied of [true, false]) {
      let isDead = false;
      const dying: Hook = (request, send) =>
        busy(request, async () => {
          if (isDead || (isCopy(request) && !isApplied)) return killed();
          const response = await send();
          const result = await response.clone().text();
          isDead ||= isCopy(request) && result.includes('"succeeded":true');
          return isDead ? killed() : response;
        });
      await expect(move({}, dying)).rejects.toThrow('killed');
      await expectAll(kv);
      skip(40);
      await expectAll(kv);
    }
    const finished = move({}, busy);
    await expect.poll(() => output, { interval: 10 }).toContain('ending the fallback\n');
    await writes;
    skip(35);
    expect(await finished).toBe(0);
    old.clear();
    await expectAll(kv);
    skip(120);
    await expectAll(kvNamespace(db, { prefix }));
    expect((await storedKeys()).filter((key) => key.includes('\0move'))).toEqual([
      'ns/\0move/ended',
    ]);
  },
);

it.each(seedsFor(3))(
  'matches a model under reverts, interruptions and changed settings, or warns (seed %i)',
  { tags: ['long'] },
  async (seed) => {
    const random = new Random(seed);
    const names = Array.from({ length: 50 }, (_, i) => `${'ab'[i % 2]}/${i}`);
    const model = new Map(names.map((name, i) => [name, i < 45 ? `old ${i}` : null]));
    for (const [name, value] of model) if (value) old.set(name, { value });
    const history: { at: number; values: typeof model }[] = [];
    /** The keys that were deleted in spite of the binding's warning, and so may return. */
    const doubtful = new Set<string>();
    let [isWarned, hasEnded] = [false, false];
    const reverts = { refused: 0, applied: 0 };

    async function deploy(to: string) {
      [destination, output] = [to, []];
      beginIsolate();
      const isDestination = to === `default/${prefix}`;
      kv = isDestination
        ? movingNamespace({ db, prefix, old: () => old.namespace })
        : kvNamespace(db, { prefix });
      await checkMove('binding', { prefix, isDestination }, () => db);
      expect(output).toHaveLength(hasEnded ? 0 : 1);
      isWarned = output.join().includes('read as missing');
      expect((await warnings()).includes('"ns/" is unfinished')).toBe(!hasEnded);
    }
    async function write() {
      const name = random.pick(names);
      const value = random.next() < 0.4 ? null : String(random.next());
      await (value === null ? kv.delete(name) : kv.put(name, value));
      model.set(name, value);
      if (isWarned && value === null) doubtful.add(name);
      history.push({ at: await revision(), values: new Map(model) });
    }
    async function revert(
      { at, values } = random.pick(history),
      range = random.pick(['', 'n', 'ns/', 'ns/a/', `ns/${random.pick(names)}`]),
    ) {
      const stored = await db.list({ prefix }, { at });
      const result = await db
        .revert({ ...(range ? { prefix: range } : { start: '\0' }), at })
        .catch((error) => {
          expect(error.code).toBe('move-unfinished');
        });
      reverts[result ? 'applied' : 'refused'] += 1;
      if (!result) return;
      hasEnded = (await db.get('ns/\0move/ended')) !== null;
      for (const [name, value] of values) {
        if (!(prefix + name).startsWith(range)) continue;
        // A deleted key stays deleted if only the old namespace had it, unless its marker is reverted.
        const wasOld = !stored.items.some(({ key }) => key === prefix + name);
        if (result.warning && wasOld && !(value && model.get(name))) {
          model.set(name, null);
          doubtful.add(name);
        } else model.set(name, value);
      }
    }
    async function run(requests = random.integer(1, 30)) {
      await deploy(`default/${prefix}`);
      await compare();
      const dying: Hook = async (_, send) => {
        if (--requests < 0) return killed();
        const response = await send();
        return requests === 0 ? killed() : response;
      };
      const result = await move({ skipExisting: true }, dying).catch(String);
      if (result !== 0) expect(result).toContain('killed');
      hasEnded = (await db.get('ns/\0move/ended')) !== null;
    }
    async function compare() {
      const values = await kv.get(names);
      if (isWarned) {
        for (const [name, value] of values) expect([model.get(name), null]).toContain(value);
        return;
      }
      for (const name of doubtful)
        if (!model.get(name) && values.get(name)) model.set(name, old.live(name)?.value ?? null);
      doubtful.clear();
      expect(values).toEqual(model);
      expect(await listAll(kv)).toEqual(names.filter((name) => model.get(name)).sort());
    }

    const change = () => deploy(random.pick(['', 'default/next/', `default/${prefix}`]));
    const undo = () => revert(history.at(-1));
    const steps = (count: number) =>
      Array.from({ length: count }, () => random.pick([write, write, revert, change, run]));
    const finish = () => run(Infinity);
    const revertAfterEnd = () => deploy('').then(write).then(undo);
    const revertCopy = () => revert(history[0], prefix);
    const afterEnd = [revertCopy, ...steps(15), revertAfterEnd];
    for (const step of [write, undo, ...steps(25), finish, ...afterEnd]) {
      await step();
      await compare();
    }
    expect(Math.min(reverts.refused, reverts.applied)).toBeGreaterThan(0);
  },
);

it('refuses only the reverts that could lose moved keys', { tags: ['long'] }, async () => {
  old.set('f/a', { value: 'old' });
  const refused = { code: 'move-unfinished' };
  expect((await db.revert({ key: 'ns/f/a', at: 1 })).warning).toContain('unfinished');
  await db.revert({ prefix: 'other/', at: 1 });
  const admin = connectAdmin(serviceFor(passOn), { token: 'secret' });
  await admin.tenants.create('acme');
  await connect(serviceFor(passOn), { token: 'secret', tenant: 'acme' }).revert({ prefix, at: 1 });
  await move();
  destination = '';
  const end = (await db.get('ns/\0move/ended'))?.revision ?? 0;
  for (const range of [{ start: '\0' }, { key: 'ns/f/a' }, { start: 'ns/f' }, { end: 'ns/g' }]) {
    await expect(db.revert({ ...range, at: 1 })).rejects.toMatchObject(refused);
    expect((await db.revert({ ...range, at: 1, dryRun: true })).warning).toContain('--force');
    await db.revert({ ...range, at: end });
  }
  expect([await warnings(1), await warnings(end)]).toEqual([
    expect.stringContaining(`revision ${end}`),
    '',
  ]);
  const { token } = await admin.tokens.create('default', { scope: 'write', prefixes: ['ns/f/'] });
  const scoped = connect(serviceFor(passOn), { token });
  await expect(scoped.revert({ prefix, at: 1 })).rejects.toThrow('permission-denied');
  await expect(scoped.revert({ prefix: 'ns/f/', at: 1 })).rejects.toMatchObject(refused);
  expect(await scoped.revert({ prefix: 'ns/f/', at: 1, force: true })).toMatchObject({
    deleted: 1,
  });
});

it.each(['', prefix])(
  'reverts the keys that a move to %j has not touched',
  { tags: ['long'] },
  async (to) => {
    destination = `default/${to}`;
    old.set('f/moved', { value: 'old' });
    const { revision: at } = await db.put(`${to}flags/x`, '1');
    for (const step of [() => {}, move]) {
      await db.put(`${to}flags/x`, '2');
      const put = (_: unknown, i: number) =>
        ({ type: 'put', key: `${to}e/${i}`, value: '' }) as const;
      // A preview lists fewer keys.
      const then = Array.from({ length: 110 }, put);
      await db.txn({ then });
      await step();
      if (step === move)
        await expect(db.revert({ start: `${to}e/`, at })).rejects.toThrow('--force');
      expect(await db.revert({ key: `${to}flags/x`, at })).toMatchObject({ restored: 1 });
      expect(await db.revert({ prefix: `${to}e/`, at })).toMatchObject({ deleted: 110 });
    }
  },
);

it('reverts a key and its marker together, but neither alone', async () => {
  old.set('a', { value: 'old' });
  await kv.put('a', 'mistake');
  for (const part of ['ns/a', 'ns/\0'])
    await expect(db.revert({ prefix: part, at: 1 })).rejects.toThrow('--force');
  await db.revert({ prefix, at: 1 });
  expect(await kv.get('a')).toBe('old');
});

it('reverts a whole tenant past the end key only without the fallback', async () => {
  old.set('a', { value: 'old' });
  await move();
  const request = { start: '\0', at: ((await db.get('ns/\0move/ended'))?.revision ?? 0) - 1 };
  await expect(db.revert(request)).rejects.toThrow('--force');
  destination = '';
  expect((await db.revert(request)).warning).toContain('ended at revision');
  expect((await db.get('ns/a'))?.value).toBe('old');
});

it('restores a deleted end key, and still protects the moved keys', async () => {
  old.set('a', { value: 'old' });
  await move();
  const at = await revision();
  await db.delete('ns/\0move/ended');
  expect(await db.revert({ prefix: 'ns/\0', at })).toEqual({
    restored: 1,
    deleted: 0,
    leased: 0,
    revision: at + 2,
  });
  await expect(db.revert({ key: 'ns/a', at: 1 })).rejects.toThrow('--force');
});

/** Runs `interfere` whenever a revert is about to reach the group. */
function beforeEachRevert(interfere: (attempt: number) => Promise<unknown>): void {
  const { script } = fake;
  let attempts = 0;
  fake.script = async (sent) => {
    const { op } = sent.request;
    if (
      op.case === 'command' &&
      innermost(fromBinary(CommandSchema, op.value))?.op.case === 'revert'
    )
      await interfere(++attempts);
    return script(sent);
  };
}

it('reverts a whole prefix while the application keeps writing, but not a part of it', async () => {
  old.set('unmoved', { value: 'old' });
  for (const name of ['flag', 'seen']) await kv.put(name, 'good');
  const at = await revision();
  await kv.put('flag', 'mistake');
  beforeEachRevert((attempt) => kv.put('seen', String(attempt)));
  await expect(db.revert({ start: 'ns/f', at })).rejects.toThrow('The keys keep changing');
  expect(await db.revert({ prefix, at })).toMatchObject({ restored: 2 });
  expect([await kv.get('flag'), await kv.get('unmoved')]).toEqual(['good', 'old']);
});

it('warns if a revert among writes has undone the end of a move, which can be run again', async () => {
  old.set('a', { value: 'old' });
  await kv.put('seen', '0');
  const at = await revision();
  beforeEachRevert((attempt) => (attempt === 1 ? kv.put('seen', '1') : move()));
  expect((await db.revert({ prefix, at })).warning).toContain("has undone the move's end");
  expect([await kv.get('a'), await move(), (await db.get('ns/a'))?.value]).toEqual([
    'old',
    0,
    'old',
  ]);
});

it('keeps the markers that a revert has restored after the end of the move', async () => {
  old.set('a', { value: 'old' });
  await kv.delete('a');
  const at = await revision();
  const revertFirst: Hook = async (request, send) => {
    if (request.includes('"delete"')) await db.revert({ prefix, at, force: true });
    return send();
  };
  await expect(move({}, revertFirst)).rejects.toThrow('a revert has undone the end');
  expect(await kv.get('a')).toBeNull();
});

it.each(['', `default/${prefix}`])(
  'a revert of few changes scans no range, and counts once against the rate limit (%j)',
  async (to) => {
    destination = to;
    const { revision: at } = await db.put('ns/a', '1');
    await db.put('ns/a', '2');
    const { script } = fake;
    const scans: unknown[] = [];
    fake.script = (sent) => {
      if (sent.tenant === 'default' && sent.request.op.case === 'range')
        scans.push(sent.request.op);
      return script(sent);
    };
    const admin = connectAdmin(serviceFor(passOn), { token: 'secret' });
    await admin.tenants.update('default', { requests_per_second: 1 });
    scans.length = 0;
    const once = connect(serviceFor(passOn), { token: 'secret', timeout: '900ms' });
    expect(await once.revert({ prefix, at })).toMatchObject({ restored: 1 });
    expect(scans).toEqual([]);
  },
);

it('checks a revert again if a key is copied after its preview', async () => {
  old.set('a', { value: 'old' });
  const { script } = fake;
  let moved: number | undefined;
  fake.script = async (sent) => {
    if (sent.tenant === 'default' && sent.request.op.case === 'command') {
      fake.script = script;
      moved = await move();
    }
    return script(sent);
  };
  await expect(db.revert({ key: 'ns/a', at: 1 })).rejects.toThrow('--force');
  expect([moved, await kv.get('a')]).toEqual([0, 'old']);
});

it('finds an abandoned move behind a large folder', { tags: ['long'] }, async () => {
  for (let first = 0; first < 8_200; first += 100) {
    const put = (_: unknown, i: number) =>
      ({ type: 'put', key: `a/${first + i}`, value: '' }) as const;
    const then = Array.from({ length: 100 }, put);
    await db.txn({ then });
  }
  await kv.put('a', 'new');
  destination = '';
  expect(await warnings()).toContain('read as missing');
  await expect(db.revert({ start: '\0', at: 1 })).rejects.toThrow('read as missing');
});

it('names differing keys before it copies, and never overwrites a marked one', async () => {
  for (const name of ['stale', 'same', 'marked', 'new']) old.set(name, { value: 'old' });
  await db.put('ns/stale', 'trial');
  await db.put('ns/extra', 'trial');
  await db.put('ns/same', 'old');
  await kv.put('marked', 'mine');
  const before = await revision();
  for (const dryRun of [true, false]) {
    output = [];
    expect(await move({ dryRun })).toBe(1);
    expect(output.filter((line) => line.startsWith('conflict'))).toEqual(['conflict\tstale']);
    expect(output.join()).toMatch(/kept: 1, the oldest at 20.*lacks: 1, such as "ns\/extra"/s);
  }
  expect(await revision()).toBe(before);
  await db.put('later', '');
  const compaction = { revision: (await db.put('later', '')).revision };
  await requestJson(
    { calls: callsTo(serviceFor(passOn), { token: 'secret' }) },
    'POST',
    '/v1/compact',
    compaction,
  );
  expect(await move({ overwrite: true })).toBe(0);
  expect([...(await kv.get([...old.keys()])).values()]).toEqual(['old', 'old', 'mine', 'old']);
});

it('explains how to keep a write that the binding made without QUORATE_OLD_KV_TO', async () => {
  old.set('a', { value: 'old' });
  await kvNamespace(db, { prefix }).put('a', 'new');
  expect(await move()).toBe(1);
  expect(output.at(-1)).toMatch(/your application wrote them[^;]*--skip-existing/);
  expect(await move({ skipExisting: true })).toBe(0);
  expect(await kv.get('a')).toBe('new');
});

it('does not end over a conflict that appears after the check', async () => {
  old.set('a', { value: 'old' });
  expect(
    await move(
      {},
      before(isCopy, () => db.put('ns/a', 'foreign')),
    ),
  ).toBe(1);
  expect(await storedKeys()).not.toContain('ns/\0move/ended');
});

it.each([
  [2_500, 250, false],
  [120, 10_000, true],
])(
  'refuses %i values of %i bytes, and names a quota in which they fit',
  { tags: ['long'] },
  async (count, size, hasDetails) => {
    const { tenants } = connectAdmin(serviceFor(passOn), { token: 'secret' });
    await tenants.update('default', { quota_bytes: 2 ** 20, history: 'all' });
    for (let i = 0; i < count; i += 1)
      old.set(`session:${i}`, {
        value: 'x'.repeat(size),
        ...(hasDetails && { metadata: { i }, expiration: inSeconds(1_000 + i) }),
      });
    expect(await move()).toBe(1);
    expect(await storedKeys()).toEqual([]);
    if (hasDetails) expect(await move({ dryRun: true, ignoreQuota: true })).toBe(0);
    const quota_bytes = Number(/--quota-bytes (\d+)/.exec(output.join())?.[1]);
    await tenants.update('default', { quota_bytes });
    expect(output.join().includes('free plan')).toBe(count >= 2_500);
    expect(await move()).toBe(0);
  },
);

it('only warns if the keys barely fit', { tags: ['long'] }, async () => {
  const { tenants } = connectAdmin(serviceFor(passOn), { token: 'secret' });
  await tenants.update('default', { quota_bytes: 2 ** 20 });
  for (let i = 0; i < 200; i += 1) old.set(`${i}`.padStart(400), { value: 'x'.repeat(3_200) });
  expect(await move()).toBe(0);
  expect(output.join()).toMatch(/may fill the tenant.*--quota-bytes/);
});

it('needs room only for the uncopied keys', { tags: ['long'] }, async () => {
  await connectAdmin(serviceFor(passOn), { token: 'secret' }).tenants.update('default', {
    quota_bytes: 2 ** 21,
  });
  old.set('a', { value: 'x'.repeat(1_200_000) }).set('n\0l', { value: '' });
  expect(await move({ skipLarge: true })).toBe(1);
  expect(await move({ abandonSkipped: true })).toBe(0);
});

it('reads many values in a request, but not many large ones', { tags: ['long'] }, async () => {
  for (let i = 0; i < 420; i += 1)
    old.set(`${1_000 + i}`, { value: `${i}\n`.repeat(i < 20 ? 70_000 : i % 2) });
  const sizes: number[] = [];
  let requests = 0;
  const counting: Hook = async (request, send) => {
    const response = await send();
    // This model's list has much shorter pages than Cloudflare's.
    if (!request.includes('/old-kv?')) requests += 1;
    if (request.includes('/values')) sizes.push((await response.clone().blob()).size);
    return response;
  };
  for (const dryRun of [true, false]) expect(await move({ dryRun }, counting)).toBe(0);
  expect(requests / old.size).toBeLessThan(0.35);
  expect(Math.max(...sizes)).toBeLessThan(2 ** 21);
  expect([...(await kv.get([...old.keys()])).values()]).toEqual(
    [...old.values()].map(({ value }) => value),
  );
});

it('a list returns a short page instead of following every empty page', async () => {
  for (let i = 0; i < 500; i += 1) old.set(`s/${i}`, { value: '', expiration: 1 });
  old.set('s/live', { value: '' });
  const first = await kv.list({ prefix: 's/' });
  expect(first).toMatchObject({ keys: [], list_complete: false });
  const rest = { prefix: 's/', cursor: (first as { cursor: string }).cursor };
  expect(await listAll(kv, rest)).toEqual(['s/live']);
  await move();
  expect(await listAll(kv, rest)).toEqual(['s/live']);
});

it('reads a key with the state of the move in one request, and marks it in its write', async () => {
  old.set('a', { value: 'old' });
  const requests: string[] = [];
  onBinding = (request, send) => send().finally(() => requests.push(request));
  expect(await kv.get('a')).toBe('old');
  await kv.put('a', 'new', { expirationTtl: 60 });
  skip(61);
  expect(await kv.get('a')).toBeNull();
  expect(requests).toHaveLength(3);
});

it('a slow run revives nothing after another run has removed the markers', async () => {
  old.set('a', { value: 'old' });
  const overtaken = before(isCopy, async () => {
    expect(await move()).toBe(0);
    await kv.delete('a');
  });
  expect(await move({}, overtaken)).toBe(0);
  expect(await storedKeys()).toEqual(['ns/\0move/ended']);
});

it('a write that is slower than the end of the move leaves no marker', async () => {
  onBinding = before((request) => request.includes('"put"'), move);
  await kv.put('a', 'new');
  expect(await storedKeys()).toEqual(['ns/\0move/ended', 'ns/a']);
});

it('a run removes the markers that an interrupted one has left', async () => {
  old.set('a', { value: 'old' });
  const dying: Hook = async (request, send) => (request.includes('start=') ? killed() : send());
  await expect(move({}, dying)).rejects.toThrow('killed');
  await kv.delete('a');
  expect(await kv.get('a')).toBeNull();
  expect(await move()).toBe(0);
  expect(await storedKeys()).toEqual(['ns/\0move/ended']);
});

it('a list misses no key that is copied meanwhile, and its cursor outlasts the move', async () => {
  for (const name of 'abcd') old.set(name, { value: name });
  onBinding = async (request, send) => {
    const response = await send();
    if (request.includes('/v1/kv?')) await move();
    return response;
  };
  const first = await kv.list({ limit: 2 });
  onBinding = passOn;
  expect(first.keys).toEqual([{ name: 'a' }, { name: 'b' }]);
  const { cursor } = first as { cursor: string };
  for (const from of [kv, kvNamespace(db, { prefix })])
    expect(await listAll(from, { cursor })).toEqual(['c', 'd']);
});

it("keeps another client's value, and copies an old writer's late change", async () => {
  old.set('a', { value: 'old' }).set('b', { value: 'old' });
  await db.put('ns/a', 'foreign');
  const late = before(isCopy, () => old.set('b', { value: 'late' }).set('c', { value: 'late' }));
  expect(await move({ skipExisting: true }, late)).toBe(0);
  expect([...(await kv.get(['a', 'b', 'c'])).values()]).toEqual(['foreign', 'late', 'late']);
});

it('does not end while the old namespace keeps changing', async () => {
  const writing: Hook = (request, send) => {
    if (request.includes('/admin/old-kv?')) old.set('a', { value: String(Math.random()) });
    return send();
  };
  await expect(move({}, writing)).rejects.toThrow('keeps changing');
  old.set('b', { value: 'old' });
  expect(await kv.get('b')).toBe('old');
});

it('changes nothing until a write has come through the binding', async () => {
  old.set('a', { value: 'old' });
  // This binding has the wrong prefix.
  await kvNamespace(db, { prefix: 'ns' }).put('a', 'elsewhere');
  await expect(move({ force: false })).rejects.toThrow('--force');
  expect(await move({ force: false, dryRun: true })).toBe(0);
  expect(await storedKeys()).toEqual([]);
  old.set('a', { value: 'late' });
  await kv.delete('b');
  expect(await move({ force: false })).toBe(0);
  expect(await kv.get('a')).toBe('late');
});

it('does not end the move from an empty namespace, which is usually the wrong one', async () => {
  await kv.put('a', 'new');
  await expect(move({ force: false, dryRun: true })).rejects.toThrow('check the id');
  await expect(move({ force: false })).rejects.toThrow('check the id');
  old.set('b', { value: 'old' });
  expect(await kv.get('b')).toBe('old');
  old.clear();
  expect(await move({ force: true })).toBe(0);
  expect(await storedKeys()).toHaveLength(2);
});

it.each([{}, { dryRun: true }] as const)(
  'does not claim to have checked a namespace if the move had already ended: %o',
  async (flags) => {
    await move();
    old.set('a', { value: 'another namespace' });
    output = [];
    expect(await move({ ...flags, force: false })).toBe(0);
    expect(output.join()).toContain('nothing was copied or compared');
    expect(output.join()).not.toContain('0 copied');
    expect(output.join().includes('remove QUORATE_OLD_KV')).toBe(!('dryRun' in flags));
  },
);

it('does not end without a key that is listed, but cannot be read', async () => {
  old.set('a', { value: 'old' });
  const missing = { value: null, metadata: null } as never;
  const stale = vi.spyOn(old.namespace, 'getWithMetadata').mockResolvedValue(missing);
  await expect(move()).rejects.toThrow('lists "a"');
  stale.mockRestore();
  expect(await move()).toBe(0);
  expect((await db.get('ns/a'))?.value).toBe('old');
});

it('does not end if the tenant has lost keys since they were verified', async () => {
  old.set('a', { value: 'old' });
  const isEnd = () => output.includes('ending the fallback\n');
  // A restore of an earlier backup has the same effect.
  const emptied = before(isEnd, () => db.delete({ prefix }));
  await expect(move({}, emptied)).rejects.toThrow('restored');
  expect(await kv.get('a')).toBe('old');
});

it.each(['/old-kv?', '/old-kv/value'])(
  'copies nothing from a namespace that gets another destination before %s',
  { tags: ['long'] },
  async (path) => {
    old.set('a', { value: 'old' });
    const switched = before(
      (request) => request.includes(path) && output.length > 0,
      () => {
        destination = 'acme';
        old.set('a', { value: 'secret' });
      },
    );
    await expect(move({}, switched)).rejects.toThrow('QUORATE_OLD_KV_TO has changed');
    expect(await storedKeys()).toEqual([]);
  },
);

it('corrects a deadline that a slow request has postponed', async () => {
  const expiration = inSeconds(100);
  old.set('a', { value: '', expiration });
  await move(
    {},
    before(isCopy, () => skip(3)),
  );
  expect((await kv.list()).keys).toEqual([{ name: 'a', expiration }]);
});

it('waits for a key that is about to expire, instead of copying it', async () => {
  old.set('a', { value: 'old', expiration: inSeconds(20) });
  const finished = move();
  await expect.poll(() => output, { interval: 10 }).toContain('ending the fallback\n');
  await sleep(250);
  expect([await kv.get('a'), await db.get('ns/a')]).toEqual(['old', null]);
  skip(20);
  expect(await finished).toBe(0);
});

it('a full tenant deletes only keys that need no marker, and resumes the move once it has room', {
  tags: ['long'],
}, async () => {
  const { tenants } = connectAdmin(serviceFor(passOn), { token: 'secret' });
  const unmarked = 'b'.repeat(500);
  old.set('a', { value: 'old' }).set(unmarked, { value: 'old' });
  await kv.put('a', 'new');
  await tenants.update('default', {
    quota_bytes: 2 ** 20,
    history: 'all',
  });
  const fill = async () => {
    for (let index = 0; ; index += 1) await db.put(`fill/${index}`, 'x'.repeat(100_000));
  };
  await expect(fill()).rejects.toThrow('space-quota');
  await kv.delete('a');
  await expect(kv.delete(unmarked)).rejects.toThrow('space-quota');
  await expect(move()).rejects.toThrow('space-quota');
  expect(output.join()).toContain('--quota-bytes');
  expect([await kv.get('a'), await kv.get(unmarked)]).toEqual([null, 'old']);
  await tenants.update('default', {
    quota_bytes: 2 ** 22,
  });
  expect(await move()).toBe(0);
  old.clear();
  expect([await kv.get('a'), await kv.get(unmarked)]).toEqual([null, 'old']);
});

it('an export omits the state of the move', async () => {
  await kv.put('a', '1');
  const job = new Export(db, { format: 'json', prefix: Buffer.from(prefix), tenant: undefined });
  expect(JSON.parse(await text(job.chunks()))).toEqual({ a: '1' });
});

it('names large values, and abandons them only on request', { tags: ['long'] }, async () => {
  const [large, fitting] = ['x'.repeat(1_572_864), 'x'.repeat(1_572_000)];
  old.set('big', { value: large }).set('fits', { value: fitting }).set('n\0l', { value: '' });
  expect(await move({ dryRun: true })).toBe(0);
  expect(output).toEqual(expect.arrayContaining(['skip\tbig', 'dry run: 1 to copy, 2 to skip']));
  expect(await storedKeys()).toEqual([]);
  await expect(move()).rejects.toThrow('R2');
  expect(await move({ skipLarge: true })).toBe(1);
  expect(output.at(-1)).toContain('delete them through the binding');
  expect((await kv.get('big'))?.length).toBe(large.length);
  expect(await move({ abandonSkipped: true })).toBe(0);
  expect([await kv.get('big'), (await kv.get('fits'))?.length]).toEqual([null, fitting.length]);
});
