/** `quorate apply` and `quorate tenants export`, against the router and real groups. */

import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join, sep } from 'node:path';
import { text as readText } from 'node:stream/consumers';
import { Command } from 'commander';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { parse } from 'yaml';
import { defineApply } from '../../cli/commands/apply/define.ts';
import { readTenantFile } from '../../cli/commands/apply/file.ts';
import { defineTenants } from '../../cli/commands/tenants.ts';
import { restartSteadyClock } from '../../src/common/runtime/clock.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { createRouter } from '../support/router.ts';
import { noIdleTimeout } from '../support/stub-service.ts';

const app = createRouter();
const directory = mkdtempSync(join(tmpdir(), 'quorate-apply-'));
const file = join(directory, 'tenants.yaml');
afterAll(() => rmSync(directory, { recursive: true }));

let service: ManualFleet;
let writes: string[];
let beforeWrite: () => Promise<unknown>;
/** Replaces the service's response, if it returns one. */
let intercept: (method: string, url: string, response: Response) => Promise<Response | null>;
const admin: AdminClient = (...given) => service.client()(...given);
const tenant = async (name: string) => (await admin('GET', `/admin/tenants/${name}`)).json;
const names = async () =>
  (await admin('GET', '/admin/tenants')).json.items.map(({ name }: { name: string }) => name);

const server = createServer(noIdleTimeout, async (request, response) => {
  const { method = 'GET', url = '' } = request;
  const body = (await readText(request)) || null;
  if (method !== 'GET' && url !== '/admin/plan') {
    writes.push(`${method} ${url}`);
    await beforeWrite();
  }
  const headers = request.headers as Record<string, string>;
  const routed = await app.request(url, { method, headers, body }, service.fake.env);
  const reply = (await intercept(method, url, routed)) ?? routed;
  response.writeHead(reply.status, Object.fromEntries(reply.headers)).end(await reply.text());
});
beforeAll(() => once(server.listen(0, '127.0.0.1'), 'listening'));
afterAll(() => server.close().closeAllConnections());

beforeEach(() => {
  service = new ManualFleet({ MEMBERS: '1' }, { isRealTime: true });
  beforeWrite = async () => {};
  intercept = async () => null;
});

async function quorate(...args: string[]) {
  const [out, err] = [[] as string[], [] as string[]];
  writes = [];
  const spies = [
    vi.spyOn(console, 'log').mockImplementation((line) => void out.push(`${line}\n`)),
    vi.spyOn(console, 'error').mockImplementation((line) => void err.push(`${line}\n`)),
    vi.spyOn(process.stdout, 'write').mockImplementation(((text: string, done: () => void) => {
      out.push(text);
      done();
    }) as never),
  ];
  const program = new Command();
  defineApply(program);
  defineTenants(program);
  const { port } = server.address() as AddressInfo;
  const flags = ['--server', `http://127.0.0.1:${port}`, '--token', 'secret'];
  await program.parseAsync([...args, ...flags], { from: 'user' });
  for (const spy of spies) spy.mockRestore();
  const code = process.exitCode;
  process.exitCode = undefined;
  return { code, out: out.join(''), err: err.join('').replaceAll(directory + sep, '') };
}

function apply(text: string, ...flags: string[]) {
  writeFileSync(file, text);
  return quorate('apply', file, ...flags);
}

describe('quorate apply', () => {
  it('plans and applies a file, and a second run changes nothing and wakes no tenant', {
    tags: 'long',
  }, async () => {
    await admin('PUT', '/admin/tenants/old', { labels: { a: '1', b: '2' }, quota_bytes: 2e6 });
    const text = `
defaults: {labels: {plan: free}}
tenants:
  acme: {size: 3, regions: [weur, eeur, enam], labels: {plan: gold}}
  old: {labels: {a: 1}}
  paused: {state: suspended, labels: {plan: null}}`;
    const plan = `create acme: size 3, regions ["weur","eeur","enam"], labels.plan "gold"
update old: quota_bytes 2000000 -> none, labels.b "2" -> none, labels.plan none -> "free"
create paused: state "suspended"
2 to create, 1 to update, 0 unchanged.\n`;
    expect(await apply(text, '--dry-run')).toEqual({ code: 0, out: plan, err: '' });
    expect(await apply(text, '--check')).toEqual({ code: 1, out: plan, err: '' });
    expect(await names()).toEqual(['old']);

    expect(await apply(text)).toMatchObject({ code: 0, err: '' });
    expect(await tenant('acme')).toMatchObject({ size: 3, regions: ['weur', 'eeur', 'enam'] });
    expect((await tenant('old')).labels).toEqual({ a: '1', plan: 'free' });
    expect((await tenant('old')).quota_bytes).toBeNull();
    expect((await tenant('paused')).state).toBe('suspended');

    const callCount = service.tenantCalls().length;
    for (const flags of [[], ['--check']]) {
      const out = 'No changes: 3 unchanged.\n';
      expect(await apply(text, ...flags)).toEqual({ code: 0, out, err: '' });
      expect(writes).toEqual([]);
    }
    expect(service.tenantCalls()).toHaveLength(callCount);
  });

  it('sets and exports replicas and local reads, and keeps them if the file omits them', {
    tags: 'long',
  }, async () => {
    const text = 'tenants: {acme: {replicas: [oc, apac], local_reads: true}}';
    expect(await apply(text)).toMatchObject({ code: 0, err: '' });
    const { learners, localReads } = service.group('acme').status(1);
    expect([learners.length, localReads?.isSettled]).toEqual([2, true]);
    const { out } = await quorate('tenants', 'export');
    expect(parse(out).tenants.acme).toEqual({ replicas: ['oc', 'apac'], local_reads: true });
    for (const same of [out, 'tenants: {acme: }', 'tenants: {acme: {replicas: [apac, oc]}}'])
      expect((await apply(same, '--check')).code).toBe(0);
    expect(await apply('tenants: {acme: {size: 5}}')).toMatchObject({
      code: 2,
      err: expect.stringContaining('allows at most 6 members'),
    });
    expect(() => readTenantFile(Buffer.from('tenants: {a: {local_reads: no}}'), 'f')).toThrow(
      'must be true or false',
    );
    expect((await apply('tenants: {acme: {replicas: [], local_reads: false}}')).out).toContain(
      'update acme: replicas ["oc","apac"] -> [], local_reads true -> false',
    );
    expect(service.group('acme').status(1).learners).toEqual([]);
  });

  it('keeps an omitted history, and exports only a chosen one', { tags: 'long' }, async () => {
    await apply('tenants: {acme: , shop: {history: 30d}}');
    await quorate('tenants', 'update', 'acme', '--history', 'fit');
    const exported = async () => parse((await quorate('tenants', 'export')).out).tenants;
    expect((await apply('tenants: {acme: , shop: }', '--check')).code).toBe(0);
    expect(await exported()).toEqual({ acme: { history: 'fit' }, shop: { history: '30d' } });
    await quorate('tenants', 'update', 'acme', '--history', 'default');
    await apply('tenants: {shop: {history: null}}');
    expect(await exported()).toEqual({ acme: {}, shop: {} });
  });

  it('does not resume or resize a tenant unless the file sets its state or size', async () => {
    await admin('PUT', '/admin/tenants/acme', { regions: ['weur'] });
    await admin('PATCH', '/admin/tenants/acme', { state: 'suspended' });
    expect((await apply('tenants: {acme: }', '--check')).code).toBe(0);
    await apply('tenants: {acme: {state: active}}');
    expect((await tenant('acme')).state).toBe('active');
  });

  it('deletes only with --prune, and changes nothing if that exceeds --max-deletes', {
    tags: 'long',
  }, async () => {
    await apply('tenants: {a: , b: , c: }');
    expect((await apply('tenants: {a: }')).out).toContain('kept without --prune: b, c');
    const refused = await apply('tenants: {a: , new: }', '--prune', '--max-deletes', '1');
    expect(refused).toMatchObject({ code: 2, err: expect.stringContaining('delete 2 tenants') });
    expect(writes).toEqual([]);
    expect((await apply('tenants: {a: }', '--prune', '--check')).code).toBe(1);
    expect((await apply('tenants: {a: }', '--prune')).code).toBe(0);
    expect(await names()).toEqual(['a']);
    expect((await admin('POST', '/admin/tenants/b/undelete', { id: 'b' })).status).toBe(200);
  });

  it.each([
    ['update', 'tenants: {acme: {labels: {by: file}}, other: }', []],
    ['delete', 'tenants: {other: }', ['--prune']],
  ])('reports a concurrent edit instead of applying its %s', async (action, text, flags) => {
    await apply('tenants: {acme: , other: }');
    beforeWrite = () => admin('PATCH', '/admin/tenants/acme', { labels: { by: 'hand' } });
    const { code, err } = await apply(text, ...flags);
    expect([code, err]).toEqual([1, expect.stringContaining(`${action} failed: somebody else`)]);
    expect((await tenant('acme')).labels).toEqual({ by: 'hand' });
  });

  it('deletes nothing after a failure', async () => {
    await apply('tenants: {old: }');
    beforeWrite = () => admin('PUT', '/admin/tenants/new', { labels: { by: 'hand' } });
    const { code, out } = await apply('tenants: {new: }', '--prune', '--json');
    expect(code).toBe(1);
    expect(JSON.parse(out).items).toMatchObject([
      { name: 'new', action: 'create', status: 'failed' },
      { name: 'old', action: 'delete', status: 'skipped' },
    ]);
    expect(await names()).toEqual(['new', 'old']);
  });

  it('names the command that adopts an implicit tenant', async () => {
    service = new ManualFleet({ MEMBERS: '1', OPEN_TENANTS: 'true' }, { isRealTime: true });
    await admin('PUT', '/t/wild/v1/kv/a', 1);
    expect(await apply('tenants: {first: , wild: }', '--dry-run')).toMatchObject({
      code: 2,
      err: 'tenants.yaml:1: tenants.wild: wild already has data; to keep it, run `quorate tenants create wild --adopt`\n',
    });
    expect(await names()).toEqual([]);
  });

  it('stops at a deleted tenant of the same name, and continues after undelete or with --ignore-deleted', {
    tags: 'long',
  }, async () => {
    await apply('tenants: {a: , b: , c: }');
    await admin('PUT', '/t/a/v1/kv/key', 1);
    await apply('tenants: {c: }', '--prune');
    for (const flags of [['--dry-run'], []]) {
      const { code, err } = await apply('tenants: {a: , b: , new: }', ...flags);
      expect([code, writes]).toEqual([2, []]);
      expect(err).toMatch(/tenants undelete a a`.*--ignore-deleted\n.*tenants undelete b b`/);
    }
    await admin('POST', '/admin/tenants/a/undelete', { id: 'a' });
    expect((await apply('tenants: {a: , b: }', '--ignore-deleted')).code).toBe(0);
    expect((await admin('GET', '/t/a/v1/kv/key')).status).toBe(200);
    expect((await tenant('b')).id).not.toBe('b');
  });

  it('configures and exports default like another tenant, and never prunes it', async () => {
    expect((await admin('PUT', '/v1/kv/key', 1)).status).toBe(201);
    const text = 'tenants: {default: {labels: {a: b}, quota_bytes: 2000000}}';
    expect(await apply(text)).toMatchObject({ code: 0, err: '' });
    expect((await apply(text, '--check')).code).toBe(0);
    expect((await apply('tenants: {a: }', '--prune')).out).toBe(
      'create a\n1 created, 0 unchanged.\n',
    );
    const { tenants } = JSON.parse((await quorate('tenants', 'export', '--json')).out);
    expect(tenants.default).toEqual({ labels: { a: 'b' }, quota_bytes: 2e6 });
    expect((await admin('GET', '/v1/kv/key')).status).toBe(200);
  });

  it('warns if a tenant gets fewer members than it has, or than the default', async () => {
    service = new ManualFleet({ MEMBERS: '3' }, { isRealTime: true });
    await apply('tenants: {a: {regions: [weur, eeur, enam]}}');
    const { code, err } = await apply('tenants: {a: {size: 1}, b: {size: 1}}', '--dry-run');
    expect(code).toBe(0);
    expect(err).toContain('warning: size 1 reduces the members of a from 3 to 1');
    expect(err).toContain(
      "warning: size 1 gives b fewer members than this deployment's default of 3",
    );
    const unchangedRegions = await apply('tenants: {a: {size: 1, regions: [weur, eeur, enam]}}');
    expect([unchangedRegions.code, writes]).toEqual([2, []]);
  });

  it('checks more changes than fit into one request', async () => {
    const lines = Array.from({ length: 120 }, (_, n) => `  t${n}:\n`).join('');
    const { code, err } = await apply(`tenants:\n${lines}  z-:`);
    expect([code, err, writes]).toEqual([2, expect.stringContaining('tenants.z-'), []]);
  });

  it('waits until a change has taken effect, and deletes nothing if it does not', async () => {
    await apply('tenants: {a: , old: }');
    let accepted = 2;
    intercept = async (method, _, response) =>
      method === 'PATCH' && accepted-- > 0
        ? Response.json(await response.json(), { status: 202 })
        : null;
    expect((await apply('tenants: {a: {state: suspended}}')).code).toBe(0);
    expect(writes).toHaveLength(3);

    // Each response takes a minute.
    const { now } = Date;
    let skippedMs = 0;
    const clock = vi.spyOn(Date, 'now').mockImplementation(() => now() + skippedMs);
    onTestFinished(() => {
      clock.mockRestore();
      restartSteadyClock();
    });
    intercept = async (method, _, response) => {
      if (method !== 'PATCH') return null;
      skippedMs += 60_000;
      return Response.json(await response.json(), { status: 202 });
    };
    const stuck = await apply('tenants: {a: {state: active}}', '--prune');
    expect(stuck).toMatchObject({ code: 5, out: '1 still in progress, 1 skipped, 0 unchanged.\n' });
  });

  it('does not report success for a change that an earlier run left unfinished', async () => {
    await apply('tenants: {a: }');
    intercept = async (_, url, response) => {
      if (!url.startsWith('/admin/tenants?')) return null;
      const items = [{ ...(await tenant('a')), attention: ['unfinished'] }];
      return Response.json({ ...(await response.json<object>()), items });
    };
    expect((await apply('tenants: {a: }', '--check')).code).toBe(1);
    const { code, out } = await apply('tenants: {a: }');
    expect([code, writes]).toEqual([0, ['PATCH /admin/tenants/a']]);
    expect(out).toContain('update a: finish its last change');
  });

  it.each([
    [
      '  acme:\n    jurisdiction: eu',
      'tenants.yaml:4: tenants.acme.jurisdiction: cannot be changed',
    ],
    ['  acme:\n    regions: [weur, eeur]', 'tenants.yaml:4: tenants.acme.regions: 2 regions'],
    ['  new: {regions: [weur, eeur]}', 'tenants.yaml:3: tenants.new.regions: 2 regions'],
    ['  new: {jurisdiction: eu, regions: [enam]}', 'tenants.new.regions: enam is not in eu'],
    ['  b-:', 'tenants.yaml:3: tenants.b-: b-: a tenant name cannot start or end'],
  ])('refuses %j before it changes anything', async (lines, message) => {
    await apply('tenants: {acme: }');
    for (const flags of [['--dry-run'], []]) {
      const { code, err } = await apply(`tenants:\n  first:\n${lines}`, ...flags);
      expect([code, err, writes]).toEqual([2, expect.stringContaining(message), []]);
    }
  });
});

describe('quorate tenants export', () => {
  it('prints a file that recreates the tenants, and that YAML 1.1 reads the same', {
    tags: 'long',
  }, async () => {
    const labels = { on: 'no', '007': '1.10', nothing: 'null', empty: '', lines: 'a\r\n b: #\n' };
    for (const name of ['007', 'no', 'null', '1e3', 'constructor'])
      await admin('PUT', `/admin/tenants/${name}`, { labels, regions: ['weur'] });
    await admin('PATCH', '/admin/tenants/no', { state: 'suspended', requests_per_second: 5 });
    const { out } = await quorate('tenants', 'export');
    const json = (await quorate('tenants', 'export', '--json')).out;
    expect(parse(out, { version: '1.1' }).tenants).toEqual(JSON.parse(json).tenants);
    for (const text of [out, json]) expect((await apply(text, '--check', '--prune')).code).toBe(0);
    service = new ManualFleet({ MEMBERS: '1' }, { isRealTime: true });
    await apply(out);
    expect((await quorate('tenants', 'export')).out).toBe(out);
    expect((await tenant('null')).labels).toEqual(labels);
  });

  it('omits a size of one member, unless it was set explicitly', async () => {
    await apply('tenants: {chosen: {size: 1}, usual: }');
    const { tenants } = JSON.parse((await quorate('tenants', 'export', '--json')).out);
    expect(tenants).toEqual({ chosen: { size: 1 }, usual: {} });
  });

  it.each(['true', 'false'])(
    'mentions implicit tenants if OPEN_TENANTS allows them (%s)',
    async (OPEN_TENANTS) => {
      service = new ManualFleet({ MEMBERS: '1', OPEN_TENANTS }, { isRealTime: true });
      await apply('tenants: {acme: }');
      const { out, err } = await quorate('tenants', 'export');
      expect(parse(out).tenants).toEqual({ acme: {} });
      expect(err.includes('--adopt')).toBe(OPEN_TENANTS === 'true');
    },
  );

  it('links to a JSON Schema that needs no token', async () => {
    const [url = ''] = /http\S+/.exec((await quorate('tenants', 'export')).out) ?? [];
    const schema = await (await app.request(url, {}, service.fake.env)).json();
    expect(schema).toMatchObject({
      definitions: {
        settings: { properties: { size: { anyOf: [{ enum: [1, 3, 5] }, { type: 'null' }] } } },
      },
    });
  });
});

describe('a tenant file', () => {
  const read = (text: string | Buffer) =>
    Object.fromEntries(readTenantFile(Buffer.from(text), 'f').tenants);
  const plain =
    'tenants:\n  007:\n    size: 3\n    labels: {v: 1.10, ok: no}\n  no:\n    size: 3\n';
  const none = { size: 3, labels: {}, quota_bytes: null, requests_per_second: null };
  const expected = { '007': { ...none, labels: { v: '1.10', ok: 'no' } }, no: none };

  it.each<[string, string | Buffer]>([
    ['plain', plain],
    ['a BOM and CRLF', `\ufeff${plain.replaceAll('\n', '\r\n')}`],
    ['CR', plain.replaceAll('\n', '\r')],
    ['UTF-16', Buffer.from(`\ufeff${plain}`, 'utf16le')],
    ['document markers', `%YAML 1.1\n---\n${plain}...\n`],
    ['empty documents', `---\n# Source: empty.yaml\n---\n${plain}---\nnull\n---\n{}\n---\n`],
    [
      'several documents, each with its own defaults and BOM',
      '\ufeffdefaults: {size: 3, labels: {v: 1.10, ok: no}}\ntenants: {007: }\n---\n\ufefftenants: {no: {size: 3}}',
    ],
    [
      'explicit tags and quoted numbers',
      'x-a: &a {size: !!int "3"}\ntenants:\n  !!int 007:\n    !!merge <<: *a\n    labels: {v: !!float 1.10, ok: !!bool no}\n  no: !!map {size: "3"}',
    ],
    ['nulls', `${plain}    regions: null\n    state: ~\n    labels:\n    quota_bytes: !!null ""\n`],
    ['JSON with tabs', JSON.stringify({ $schema: 'x', tenants: expected }, null, '\t')],
    ['defaults', 'defaults: {size: 3}\ntenants:\n  007: {labels: {v: 1.10, ok: no}}\n  no:'],
    [
      'anchors',
      'x-a: &a {size: 3}\ntenants:\n  007:\n    <<: *a\n    labels: {v: 1.10, ok: no}\n  no: *a',
    ],
  ])('is parsed to the same tenants with %s', (_name, text) =>
    expect(read(text)).toEqual(expected),
  );

  it.each(['1.048576e+06', '1_048_576', '0x100000', "'1048576'", '1048576.0'])(
    'accepts the number %s',
    (text) => expect(read(`tenants: {a: {quota_bytes: ${text}}}`).a?.quota_bytes).toBe(2 ** 20),
  );

  it('lets null cancel a default', () => {
    expect(read('defaults: {size: 3}\ntenants: {a: {size: null}}').a).not.toHaveProperty('size');
  });

  it('warns of a label without a value that removes no default', () => {
    const text = 'defaults: {labels: {a: 1}}\ntenants:\n  t: {labels: {a: , owners: ann,bob}}';
    expect(readTenantFile(Buffer.from(text), 'f').warnings).toEqual([
      expect.stringContaining('f:3: tenants.t.labels.bob: has no value'),
    ]);
  });

  it('accepts any number of aliases', () => {
    const lines = Array.from({ length: 500 }, (_, index) => `  t${index}: *a`);
    expect(Object.keys(read(`x-a: &a {size: 3}\ntenants:\n${lines.join('\n')}`))).toHaveLength(500);
  });

  it.each([
    ['', 'f:1: tenants: the file lists no tenants'],
    ['defaults: {size: 3}\ntenants: {}', 'f:2: tenants: the file lists no tenants'],
    ['tenants:\n  - acme', 'f:1: tenants: expected a mapping, not a list'],
    ['tenant:\n  acme:', 'f:1: tenant: unknown field'],
    ['tenants:\n  a:\n    sise: 3', 'f:3: tenants.a.sise: unknown field'],
    ['tenants:\n  a:\n    size: 2', 'f:3: tenants.a.size: must be 1, 3 or 5'],
    ['tenants:\n  a:\n    regions:\n    - weur\n    - mars', 'f:5: tenants.a.regions.1: must be'],
    ['tenants:\n  a:\n    labels:\n      x: [1]', 'f:4: tenants.a.labels.x: must be a string'],
    ['tenants:\n  a:\n    quota_bytes: 1GB', 'f:3: tenants.a.quota_bytes: must be a whole number'],
    ['tenants:\n  Acme:', 'f:2: tenants.Acme: invalid tenant name'],
    ['tenants:\n  a:\n  b:\n  "a":', 'f:4: a appears twice'],
    ['tenants:\n\ta:', 'f:2: Tabs are not allowed'],
    ['tenants:\n  a: *b', 'f:2: the anchor &b must be defined'],
    ['tenants:\n  a: &a\n    <<: *a', 'f:3: the anchor &a must be defined'],
    ['tenants:\n  a:\n    <<: 3', 'f:3: << can merge only mappings'],
    ['x-a: &a\n  size: 2\ntenants:\n  a:\n    <<: *a', 'f:2: tenants.a.size: must be'],
    ['tenants: {a: }\n---\ntenants: {a: }', 'f:3: tenants.a: is also in an earlier document'],
    ['tenants: {a: }\n---\nkind: Secret', 'f:3: kind: unknown field'],
    ['tenants: {a: }\n---\ntenants: {b: [}', 'f:3: '],
    ['defaults: {size: 3}\n---\ntenants: {a: }', 'f:1: defaults: applies only to its own document'],
    ['---\n# nothing\n---\n', 'the file lists no tenants'],
    ['tenants:\n  a:\n    labels: {x: !env PLAN}', 'f:3: the tag !env is not supported'],
    ['tenants:\n  a:\n    labels: {x: !!binary aGk=}', 'f:3: the tag !!binary is not supported'],
    ['tenants:\n  a:\n    size: {{ size }}', 'f:3: a key must be a plain name'],
    ['tenants:\n  a:\n    <<: {size: 1}\n    <<: {size: 3}', 'f:4: two << keys set size'],
  ])('is rejected with the line number for %j', (text, message) =>
    expect(() => read(text)).toThrow(message),
  );
});

it.each([
  ['```yaml\ntenants:\n  a: {}\n```\n', 'remove the Markdown fence (```) in line 1'],
  ['tenants:\n\u00a0\u00a0a\n\u00a0\u00a0b: {}', 'replace the no-break space (U+00A0) in line 2'],
  ['// ours\n{\n"tenants": {"a": {}}}', 'JSON cannot have comments, so remove the one in line 1'],
  ['{"$schema": "https://a",\n"tenants": {"a": {}, // ours\n"b": {}}}', 'the one in line 2'],
])('names the mistake in the pasted file %j', (text, advice) => {
  expect(() => readTenantFile(Buffer.from(text), 'f')).toThrow(advice);
});
