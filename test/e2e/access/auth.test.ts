// @module-tag long
/** Users and roles over HTTP, through etcd's gateway API and through /v1. */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { withServer } from '../../support/server.ts';

const base64 = (text: string): string => Buffer.from(text).toString('base64');

async function abort(url: string, slot: number): Promise<void> {
  await fetch(`${url}/chaos/abort?place=${slot}`, { method: 'POST' });
}

interface Body {
  readonly token?: string;
  readonly ticket?: string;
  readonly code?: number | string;
  readonly message?: string;
}

class Etcd {
  private readonly url: string;

  constructor(url: string) {
    this.url = url;
  }

  /** Sends `token` the way etcd's own clients do. */
  async call(
    rpc: string,
    body: object = {},
    token?: string,
  ): Promise<{ status: number; body: Body }> {
    const headers: Record<string, string> = token === undefined ? {} : { authorization: token };
    const init = { method: 'POST', body: JSON.stringify(body), headers };
    const response = await fetch(`${this.url}/v3/${rpc}`, init);
    return { status: response.status, body: (await response.json()) as Body };
  }

  async ok(rpc: string, body: object = {}, token?: string): Promise<Body> {
    const result = await this.call(rpc, body, token);
    expect(result).toMatchObject({ status: 200 });
    return result.body;
  }

  async login(name: string, password: string): Promise<string> {
    return (await this.ok('auth/authenticate', { name, password })).token ?? '';
  }

  /** Enables auth. `user` may only read and write keys that start with its name. */
  async enableAuth(user: string): Promise<void> {
    for (const name of ['root', user]) {
      await this.ok('auth/user/add', { name, password: `${name}pw` });
      await this.ok('auth/role/add', { name });
      await this.ok('auth/user/grant', { user: name, role: name });
    }
    const end = `${user.slice(0, -1)}${String.fromCharCode(user.charCodeAt(user.length - 1) + 1)}`;
    const perm = { permType: 'READWRITE', key: base64(user), range_end: base64(end) };
    await this.ok('auth/role/grant', { name: user, perm });
    await this.ok('auth/enable');
  }
}

it('roles are enforced on /v3 and on /v1, also while members crash', async () => {
  await withServer({ members: 3, chaos: true }, async ({ url }) => {
    const etcd = new Etcd(url);
    await etcd.enableAuth('alice');
    const [root, alice] = [
      await etcd.login('root', 'rootpw'),
      await etcd.login('alice', 'alicepw'),
    ];
    const own = { key: base64('alice/k'), value: base64('v') };
    for (let round = 1; round <= 6; round += 1) {
      await abort(url, (round % 3) + 1);
      for (let attempt = 0; attempt < 20; attempt += 1) {
        const { status } = await etcd.call('kv/put', own, alice);
        if (status === 200) break;
        expect(status).toBe(503);
        await sleep(100);
      }
      expect(await etcd.call('kv/range', { key: own.key }, alice)).toMatchObject({ status: 200 });
      expect(await etcd.call('kv/put', { key: base64('bob') }, alice)).toMatchObject({
        status: 403,
      });
      expect(await etcd.call('kv/range', { key: own.key })).toMatchObject({
        status: 400,
        body: { message: 'etcdserver: user name is empty' },
      });
    }
    const rest = (path: string, init: RequestInit = {}, token = alice) =>
      fetch(url + path, {
        ...init,
        headers: { authorization: `Bearer ${token}`, ...init.headers },
      });
    const { status: put } = await rest('/v1/kv/alice/x', { method: 'PUT', body: '1' });
    expect(put).toBe(201);
    const denied = await rest('/v1/kv/bob');
    expect([denied.status, ((await denied.json()) as Body).code]).toEqual([
      403,
      'permission-denied',
    ]);
    expect((await fetch(`${url}/v1/kv/alice/x`)).status).toBe(401);
    expect((await fetch(`${url}/v1/status`)).status).toBe(401);
    expect((await rest('/v1/status')).status).toBe(200);
    const members = { method: 'PUT', body: '{"voters":[1,2,3]}' };
    expect((await rest('/v1/members', members)).status).toBe(403);
    expect((await rest('/v1/members', members, root)).status).toBe(200);
    const recovery = { method: 'POST', body: '{"place":1,"group":"0123456789abcdef"}' };
    expect((await rest('/v1/recover', recovery)).status).toBe(403);
    expect((await rest('/v1/recover', recovery, root)).status).toBe(412);
    const lock = { method: 'POST', body: '{"ttl":"30s"}' };
    expect((await rest('/v1/locks/alice-job', lock)).status).toBe(200);
    expect((await rest('/v1/locks/job', lock)).status).toBe(403);
    expect((await rest('/v1/watch?key=bob')).status).toBe(403);
  });
});

it("a watch survives a member's crash, and is closed when its user loses permission", async () => {
  await withServer({ members: 3, chaos: true }, async ({ url }) => {
    const etcd = new Etcd(url);
    await etcd.enableAuth('alice');
    const [root, alice] = [
      await etcd.login('root', 'rootpw'),
      await etcd.login('alice', 'alicepw'),
    ];
    const controller = new AbortController();
    const response = await fetch(`${url}/v1/watch?prefix=alice`, {
      headers: { authorization: `Bearer ${alice}`, accept: 'application/x-ndjson' },
      signal: controller.signal,
    });
    const events: { event: string; code?: string; revision?: number }[] = [];
    const reading = (async () => {
      let rest = '';
      const decoder = new TextDecoder();
      for await (const chunk of response.body ?? []) {
        rest += decoder.decode(chunk, { stream: true });
        const lines = rest.split('\n');
        rest = lines.pop() ?? '';
        for (const line of lines) if (line !== '') events.push(JSON.parse(line));
      }
    })();
    const until = (holds: (received: typeof events) => boolean) =>
      expect.poll(() => events).toSatisfy(holds);
    await etcd.ok('kv/put', { key: base64('alice/1') }, alice);
    await until(() => events.some(({ event }) => event === 'change'));
    for (const slot of [1, 2, 3]) await abort(url, slot);
    await expect
      .poll(() => etcd.call('kv/put', { key: base64('alice/2') }, alice))
      .toMatchObject({ status: 200 });
    await until(() => events.filter(({ event }) => event === 'change').length >= 2);
    await etcd.ok('auth/user/revoke', { name: 'alice', role: 'alice' }, root);
    await etcd.ok('kv/put', { key: base64('alice/3') }, root);
    await reading;
    expect(events.at(-1)).toMatchObject({ event: 'denied', code: 'permission-denied' });
    const seen = events.filter(({ event }) => event === 'change');
    expect(seen.length).toBeGreaterThanOrEqual(2);
    controller.abort();
  });
});

/** Set GUESSES=10000 for a larger manual run. */
const guessCount = Number(process.env.GUESSES ?? 300);
const guessesAtOnce = 300;
/**
 * The rate limit's burst and refill interval (src/router/auth/README.md), plus slack for attempts that
 * are already in flight.
 */
const allowed = { atOnce: 5, everyMs: 2_000, slack: 50 };

it(`${guessCount} wrong passwords are rate-limited without delaying other clients`, async () => {
  await withServer({ members: 3 }, async ({ url }) => {
    const etcd = new Etcd(url);
    await etcd.enableAuth('alice');
    const root = await etcd.login('root', 'rootpw');
    const startedAt = performance.now();
    let left = guessCount;
    const statuses: number[] = [];
    const guess = async () => {
      for (; left > 0;) {
        left -= 1;
        const { status } = await fetch(`${url}/v3/auth/authenticate`, {
          method: 'POST',
          body: JSON.stringify({ name: 'alice', password: `guess ${left}` }),
          // Outside Cloudflare, the client controls this header, so the server must not trust it.
          headers: { 'cf-connecting-ip': `192.0.2.${left % 256}` },
        });
        statuses.push(status);
      }
    };
    const times: number[] = [];
    const otherClient = async () => {
      for (; left > 0 || times.length < 20;) {
        const sentAt = performance.now();
        const { status } = await etcd.call('kv/range', { key: base64('x') }, root);
        expect(status).toBe(200);
        times.push(performance.now() - sentAt);
      }
    };
    await Promise.all([...Array.from({ length: guessesAtOnce }, guess), otherClient()]);
    const tookMs = performance.now() - startedAt;
    const compared = statuses.filter((status) => status === 400).length;
    const most = allowed.atOnce + tookMs / allowed.everyMs + allowed.slack;
    if (guessCount > 300) {
      times.sort((a, b) => a - b);
      const [median, worst] = [times[times.length >> 1], times.at(-1)].map((ms) => ms?.toFixed(0));
      console.log(
        `${guessCount} guesses in ${(tookMs / 1_000).toFixed(1)} s, ${compared} compared;`,
      );
      console.log(`others: ${times.length} served, median ${median} ms, longest ${worst} ms`);
    }
    expect(compared).toBeGreaterThan(0);
    expect(compared).toBeLessThan(most);
    expect(statuses.filter((status) => status !== 400 && status !== 429)).toEqual([]);
    expect(statuses).toHaveLength(guessCount);
  });
});

it('wrong passwords over WebSockets are rate-limited too', async () => {
  await withServer({ members: 1 }, async ({ url }) => {
    await new Etcd(url).enableAuth('alice');
    const codes: unknown[] = [];
    const startedAt = performance.now();
    // A stall refills the limit, so the number of guesses that it allows depends on the time.
    const most = () => 2 * allowed.atOnce + (performance.now() - startedAt) / allowed.everyMs;
    for (let guess = 0; codes.at(-1) !== 8 && guess < most(); guess += 1) {
      // Only Node's WebSocket has this option. Browsers do not.
      const options = { headers: { 'cf-connecting-ip': `192.0.2.${guess}` } } as unknown as string;
      const socket = new WebSocket(`${url.replace('http', 'ws')}/v3/auth/authenticate`, options);
      await once(socket as unknown as NodeJS.EventEmitter, 'open');
      const received = once(socket as unknown as NodeJS.EventEmitter, 'message');
      socket.send(JSON.stringify({ name: 'alice', password: `guess ${guess}` }));
      const [{ data }] = (await received) as [{ data: string }];
      codes.push(JSON.parse(data).code);
    }
    expect(codes.slice(0, 2)).toEqual([3, 3]);
    expect(codes.at(-1)).toBe(8);
  });
});

it("API_TOKEN grants full access, and acts as a user if that user's token is sent with it", async () => {
  await withServer({ members: 3, env: { API_TOKEN: 'sesame' } }, async ({ url }) => {
    const post = (rpc: string, body: object, headers: Record<string, string> = {}) =>
      fetch(`${url}/v3/${rpc}`, {
        method: 'POST',
        body: JSON.stringify(body),
        headers: { authorization: 'Bearer sesame', ...headers },
      });
    for (const name of ['root', 'alice']) {
      await post('auth/user/add', { name, password: 'pw' });
      await post('auth/role/add', { name });
      await post('auth/user/grant', { user: name, role: name });
    }
    expect((await post('auth/enable', {})).status).toBe(200);
    expect((await post('kv/put', { key: base64('k') })).status).toBe(200);
    const login = await post('auth/authenticate', { name: 'alice', password: 'pw' });
    const { token = '' } = (await login.json()) as Body;
    const asAlice = { 'grpc-metadata-token': token };
    expect((await post('kv/range', { key: base64('k') }, asAlice)).status).toBe(403);
    const outside = await fetch(`${url}/v3/kv/range`, {
      method: 'POST',
      body: JSON.stringify({ key: base64('k') }),
      headers: { authorization: token },
    });
    expect(outside.status).toBe(401);
    const issued = await fetch(`${url}/v1/tickets`, {
      method: 'POST',
      body: '{"scope":"watch"}',
      headers: { authorization: 'Bearer sesame' },
    });
    const { ticket } = (await issued.json()) as Body;
    const controller = new AbortController();
    const watch = await fetch(`${url}/v1/watch?prefix=k&ticket=${ticket}`, {
      headers: { accept: 'text/event-stream' },
      signal: controller.signal,
    });
    expect(watch.status).toBe(200);
    controller.abort();
  });
});
