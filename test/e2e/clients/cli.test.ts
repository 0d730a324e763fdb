// @module-tag nightly
// @module-tag linux
/**
 * The `quorate` command passes bytes through unchanged, and reports the outcome in its exit code.
 */

import { type ChildProcessWithoutNullStreams, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { createServer } from 'node:tls';
import { gunzipSync, gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { certPath } from '../../support/cert-path.ts';
import { freePort } from '../../support/free-port.ts';
import { startS3 } from '../../support/s3-server.ts';
import { startServer, withServer } from '../../support/server.ts';
import { startStubService } from '../../support/stub-service.ts';
import { waits } from '../../support/waits.ts';

const directory = mkdtempSync(join(tmpdir(), 'quorate-cli-'));
const login = join(directory, 'login.json');
const file = (name: string) => join(directory, name);
/** The CLI is bundled into one file, because each test starts several processes. */
const quorate = file('quorate.mjs');
/** Nothing listens on this reserved port. */
const nowhere = `http://127.0.0.1:${await freePort()}`;
let server: Awaited<ReturnType<typeof startServer>>;

beforeAll(async () => {
  const require = "import { createRequire } from 'node:module';";
  await build({
    entryPoints: ['test/support/quorate.ts'],
    outfile: quorate,
    bundle: true,
    platform: 'node',
    format: 'esm',
    alias: { 'jsonc-parser': 'jsonc-parser/lib/esm/main.js' },
    banner: { js: `${require} const require = createRequire(import.meta.url);` },
    logLevel: 'warning',
  });
  server = await startServer({ env: { API_TOKEN: 'sesame' } });
});
afterAll(async () => {
  await server.stop();
  rmSync(directory, { recursive: true });
});

interface RunResult {
  readonly code: number | null;
  readonly out: string;
  readonly bytes: Buffer;
  readonly errors: string;
}

function start(args: readonly string[], env: Record<string, string> = {}) {
  return spawn(process.execPath, [quorate, ...args], { env: { ...environment(), ...env } });
}

function environment() {
  const kept = { QUORATE_CONFIG: login, QUORATE_URL: server.url, QUORATE_TOKEN: 'sesame' };
  return { ...process.env, ...kept };
}

async function run(args: string[], input: string | Buffer = '', env = {}): Promise<RunResult> {
  return collectResult(start(args, env), input);
}

/** A script in which `quorate` is the command. Only a shell passes bytes that are not UTF-8. */
function shell(script: string): Promise<RunResult> {
  const command = `quorate() { "${process.execPath}" "${quorate}" "$@"; }`;
  return collectResult(spawn('bash', ['-c', `${command}\n${script}`], { env: environment() }), '');
}

async function collectResult(
  child: ChildProcessWithoutNullStreams,
  input: string | Buffer,
): Promise<RunResult> {
  child.stdin.end(input);
  const ended = once(child, 'exit');
  const [bytes, errors] = await Promise.all([buffer(child.stdout), buffer(child.stderr)]);
  const [code] = await ended;
  return { code, bytes, out: bytes.toString(), errors: errors.toString() };
}

describe('keys', () => {
  it('binary values pass unchanged through stdin, stdout and files', async () => {
    const bytes = Buffer.from([0, 255, 13, 10, 128]);
    expect((await run(['put', 'bytes'], bytes)).code).toBe(0);
    expect((await run(['get', 'bytes'])).bytes).toEqual(bytes);
    expect((await run(['get', 'bytes', '-o', file('out')])).out).toBe('');
    expect(readFileSync(file('out'))).toEqual(bytes);
    expect((await run(['put', 'copy', '--file', file('out')])).code).toBe(0);
    expect((await run(['get', 'copy'])).bytes).toEqual(bytes);
  });

  it('arguments that are not UTF-8 are keys and values byte for byte, or refused', async () => {
    const put = await shell(String.raw`quorate put $'caf\xe9' $'\xc3\xa9\xe9'`);
    expect(put).toMatchObject({ code: 0, errors: '' });
    const kept = Buffer.from([0xc3, 0xa9, 0xe9]);
    expect((await shell(String.raw`quorate get $'caf\xe9'`)).bytes).toEqual(kept);
    const line = Buffer.concat([Buffer.from('caf\xe9\t', 'latin1'), kept, Buffer.from('\n')]);
    expect((await shell(String.raw`quorate list $'caf\xe9'`)).bytes).toEqual(line);
    expect(await shell(String.raw`quorate lock $'caf\xe9' -- true`)).toMatchObject({
      code: 2,
      errors: expect.stringContaining('is not UTF-8'),
    });
  });

  it('touch prints the expiry that list shows, and txn passes on all_or_nothing', async () => {
    await run(['put', 'touched', '1']);
    const { out } = await run(['touch', 'touched', '--ttl', '1h']);
    expect(out).toMatch(/^\d{4}-.*Z\n$/);
    expect((await run(['list', 'touched', '--expiry'])).out).toBe(`touched\t1\t${out}`);
    const spend = '{"type":"increment","key":"touched","by":-2,"min":0,"ttl":60}';
    const refused = await shell(`echo '{"all_or_nothing":true,"then":[${spend}]}' | quorate txn`);
    expect(refused).toMatchObject({ code: 1, errors: '' });
    expect(JSON.parse(refused.out)).toMatchObject({ exceeded: true });
  });

  it('increment prints the new value, and exits with 1 at its maximum', async () => {
    const counter = ['increment', 'counter', '--ttl', '1h', '--max', '2'];
    expect(await run([...counter, '--by', '-1'])).toMatchObject({
      code: 0,
      out: '-1\n',
      errors: '',
    });
    const refused = await run([...counter, '--by', '4', '--json']);
    expect(refused).toMatchObject({ code: 1, errors: expect.stringContaining('resets in') });
    expect(JSON.parse(refused.out)).toMatchObject({ value: -1, resets_in_ms: expect.any(Number) });
  });

  it('commands move on to the next URL of --server', async () => {
    const down = await startStubService();
    const problem = { code: 'no-leader', detail: '', retryable: true, outcome: 'not-applied' };
    down.handler = (response) => void response.writeHead(503).end(JSON.stringify(problem));
    const urls = ['--server', `${down.url},${server.url}`];
    const results = [await run([...urls, 'increment', 'moved']), await run([...urls, 'members'])];
    await down.stop();
    expect(results).toMatchObject([{ code: 0, out: '1\n' }, { code: 0 }]);
  });

  it('unwritable output exits with 6, and the write still takes effect', async () => {
    const { code, errors } = await shell('quorate put full 1 > /dev/full');
    expect([code, errors.trim().split('\n')]).toEqual([6, [expect.stringContaining('ENOSPC')]]);
    expect((await run(['get', 'full'])).out).toBe('1');
    expect((await run(['get', 'full', '-o', '/dev/full'])).code).toBe(6);
  });

  it('flags may precede the command, and later flags override them', async () => {
    await run(['put', 'place', 'here']);
    const unreachable = ['--server', nowhere, '--timeout', '10s'];
    expect((await run([...unreachable, 'get', 'place', '--server', server.url])).out).toBe('here');
    expect(JSON.parse((await run(['--json', 'tokens', 'list'])).out)).toHaveProperty('tokens');
    expect(await run(['--tenant', 'acme', 'logout'])).toMatchObject({
      code: 2,
      errors: expect.stringContaining('--tenant'),
    });
    expect(await run([])).toMatchObject({ code: 2, errors: expect.stringContaining('serve') });
  });

  it('txn accepts a file with a BOM, CRLF or UTF-16', async () => {
    const text = '\ufeff{"then":[\r\n{"type":"put","key":"windows","value":"é"}]}\r\n';
    for (const encoding of ['utf8', 'utf16le'] as const)
      expect((await run(['txn'], Buffer.from(text, encoding))).code).toBe(0);
    expect((await run(['get', 'windows'])).out).toBe('é');
    expect(await run(['txn'], '{')).toMatchObject({
      code: 2,
      errors: expect.stringContaining('stdin is not JSON'),
    });
  });

  it('each write of keys accepts --no-once, which errors recommend', async () => {
    await run(['put', 'once/large', '--no-once'], 'x'.repeat(20_000));
    const read = { type: 'get', key: 'once/large' };
    const txnWith = (write: object) => `{"then":${JSON.stringify([write, read])}}`;
    for (const write of [
      { type: 'increment', key: 'once/count' },
      { type: 'put', key: 'once/a', value: '' },
    ]) {
      expect((await run(['txn'], txnWith(write))).errors).toContain('pass --no-once');
      expect((await run(['txn', '--no-once'], txnWith(write))).code).toBe(0);
    }
    expect((await run(['increment', 'once/count', '--no-once'])).out).toBe('2\n');
    expect((await run(['touch', 'once/count', '--ttl', '1h', '--no-once'])).code).toBe(0);
    expect((await run(['del', '--prefix', 'once/', '--no-once'])).out).toBe('3\n');
  });

  it('a closed stdout pipe stops the command without an error message', async () => {
    await run(['put', 'large'], Buffer.alloc(1_000_000, 'x'));
    const child = start(['get', 'large']);
    const errors = buffer(child.stderr);
    child.stdout.once('data', () => child.stdout.destroy());
    expect(await once(child, 'exit')).toEqual([141, null]);
    expect((await errors).toString()).toBe('');
  });

  it('exit codes distinguish a missing key, a conflict, a rejection and an unreachable service', async () => {
    expect(await run(['get', 'nothing'])).toMatchObject({ code: 1, out: '' });
    const put = await run(['put', 'a', '1', '--if-revision', '0']);
    expect(put).toMatchObject({ code: 0, out: expect.stringMatching(/^\d+\n$/) });
    expect((await run(['put', 'a', '2', '--if-revision', '0'])).code).toBe(1);
    expect(await run(['get', 'a'], '', { QUORATE_TOKEN: 'other' })).toMatchObject({
      code: 3,
      errors: expect.stringContaining('pass it as --token or in QUORATE_TOKEN'),
    });
    const unreachable = ['get', 'a', '--server', nowhere, '--timeout', '500ms'];
    expect((await run(unreachable)).code).toBe(4);
    for (const wrong of [
      ['del'],
      ['get'],
      ['gett', 'a'],
      ['--nonsense'],
      ['completion', 'tcsh'],
      ['del', '--prefix', ''],
      ['del', '--all', '--prefix', 'x/'],
      ['revert', '--prefix', '', '--at', '1'],
      ['check', '--errors', '200%'],
      ['del', '--prefix', 'x/', '--prefix', 'y/'],
      ['tenants', 'get', '..'],
      ['tokens', 'revoke', '.'],
    ])
      expect([wrong, (await run(wrong)).code]).toEqual([wrong, 2]);
  });

  it('refuses an empty flag or variable that selects a target', async () => {
    await run(['put', 'target/a', '1']);
    const del = ['del', '--prefix', 'target/'];
    for (const [name, words, env] of [
      ['--tenant', [...del, '--tenant', ''], {}],
      ['--server', ['--server', ' ', ...del], {}],
      ['--token', [...del, '--token', ''], {}],
      ['QUORATE_TENANT', del, { QUORATE_TENANT: '' }],
      ['QUORATE_URL', del, { QUORATE_URL: '' }],
      ['--id', ['tenants', 'delete', 'default', '--purge', '--id', ''], {}],
      ['the destination', ['tenants', 'backup', ''], {}],
    ] as const)
      expect(await run([...words], '', env)).toMatchObject({
        code: 2,
        errors: expect.stringContaining(`${name} is empty`),
      });
    const overridden = await run([...del, '--tenant', 'default'], '', { QUORATE_TENANT: '' });
    expect(overridden.out).toBe('1\n');
  });

  it('refuses --tenant where the command would reach other tenants', async () => {
    for (const words of [
      ['tenants', 'usage', '--csv', '--tenant', 'acme'],
      ['--tenant', 'acme', 'tenants', 'restore', '--all', '--replace'],
      ['tenants', 'get', 'default', '--tenant', 'acme'],
      ['tenants', 'backup', 'acme', '--tenant', 'acme'],
      ['apply', '-', '--prune', '--tenant', 'acme'],
    ])
      expect(await run(words)).toMatchObject({
        code: 2,
        out: '',
        errors: expect.stringContaining('--tenant cannot limit'),
      });
    expect((await run(['tenants', 'get', 'default', '--tenant', 'default'])).code).toBe(0);
  });

  it('accepts other empty and extreme values, and warns about the empty ones', async () => {
    const warned = (text: string) => ({ code: 0, errors: expect.stringContaining(text) });
    const put = ['put', 'lenient', '1', '--ttl', '31536000000ms'];
    expect(await run(put)).toMatchObject({ code: 0 });
    expect(await run(['log', '--limit', '0'])).toMatchObject(warned('--limit 0'));
    const usage = ['tenants', 'usage', '--from', '', '--timeout', '0s'];
    expect(await run(usage)).toMatchObject(warned('--from is empty'));
  });

  it('log, diff and historical reads show who changed what, and when', async () => {
    const revision = Number((await run(['put', 'past/a', 'one'])).out);
    await run(['put', 'past/a', 'two']);
    await shell(String.raw`quorate put $'past/\xe9' new; quorate del $'past/\xe9'`);
    await run(['put', 'past/b', 'same']);
    await run(['put', 'pastry', 'no']);
    const log = (await run(['log', 'past/'])).bytes.toString('latin1').trimEnd().split('\n');
    const lines = log.map((line) => line.split('\t'));
    expect(lines.map(([at, , ...change]) => [Number(at) - revision, ...change])).toEqual([
      [4, 'operator', 'put', 'past/b', 'same'],
      [3, 'operator', 'delete', 'past/\xe9'],
      [2, 'operator', 'put', 'past/\xe9', 'new'],
      [1, 'operator', 'put', 'past/a', 'two'],
      [0, 'operator', 'put', 'past/a', 'one'],
    ]);
    const time = lines.at(-1)?.[1] ?? '';
    for (const at of [time, String(revision)]) {
      expect((await run(['get', 'past/a', '--at', at])).out).toBe('one');
      expect((await run(['list', 'past/', '--at', at])).out).toBe('past/a\tone\n');
    }
    const from = ['--from', time];
    const expectedDiff = '-\tpast/a\tone\n+\tpast/a\ttwo\n+\tpast/b\tsame\n';
    expect((await run(['diff', 'past/', ...from])).out).toBe(expectedDiff);
    const first = ['--to', String(revision + 1)];
    const [one] = (await run(['diff', 'past/', ...from, ...first, '--json'])).out.split('\n');
    expect(JSON.parse(one ?? '')).toMatchObject({
      before: { value: 'one' },
      after: { value: 'two' },
    });
    const [last, ...others] = (await run(['log', 'past/a', '--limit', '1', '--json'])).out
      .trim()
      .split('\n');
    expect([JSON.parse(last ?? '').revision, others]).toEqual([revision + 1, []]);
    expect((await run(['log', '--prefix', 'pastr', '--keys-only'])).out).toMatch(
      /\tput\tpastry\n$/,
    );
    const day = ['--from', time.slice(0, 10), '--to', time.slice(0, 10)];
    expect((await run(['log', 'past/a', ...day])).out).toContain('past/a\tone');
    expect((await run(['diff', 'past/a', ...day])).out).toContain('+\tpast/a\t');
    expect(await run(['log', '--from', '2020-01-01', '--to', '2020-01-01'])).toMatchObject({
      code: 0,
      out: '',
      errors: 'no changes from 2020-01-01T00:00:00.000Z until 2020-01-01T23:59:59.999Z\n',
    });
    expect(await run(['log', '--from', '01/02/2026'])).toMatchObject({
      code: 3,
      errors: expect.stringContaining('from must be a revision like 42, or a time like'),
    });
    expect(await run(['log', 'past'])).toMatchObject({
      code: 0,
      out: '',
      errors: 'no changes to past\n',
    });
  });

  it('revert restores keys, and --dry-run previews the changes', async () => {
    const then = (await run(['put', 'back/a', 'one'])).out.trim();
    await run(['del', 'back/a']);
    const seen = (await run(['put', 'back/b', 'two'])).out.trim();
    const back = ['revert', 'back/', '--at', then, '--unchanged-since', seen];
    expect((await run([...back, '--dry-run'])).out).toMatch(/put\tback\/a\ndelete\tback\/b\n$/);
    const { restored, deleted } = JSON.parse((await run([...back, '--json'])).out);
    expect([restored, deleted]).toEqual([1, 1]);
    expect((await run(['list', 'back/'])).out).toBe('back/a\tone\n');
    await run(['put', 'back/a', 'three']);
    expect(await run(back)).toMatchObject({ code: 1 });
    expect(await run(['revert', '--at', then])).toMatchObject({ code: 2 });
    expect(await run(['revert', '--all', '--at', then, '--dry-run'])).toMatchObject({ code: 0 });
    const emptyPrefix = ['revert', '--prefix', '', '--at', then];
    expect(await run([...emptyPrefix, '--dry-run'])).toMatchObject({ code: 0 });
    expect(await run(emptyPrefix)).toMatchObject({ code: 2 });
    const headers = { authorization: 'Bearer sesame' };
    await fetch(`${server.url}/v1/kv/back%2Fz%FF`, { method: 'PUT', headers, body: 'x' });
    const binary = ['revert', '--prefix', 'back/z', '--at', then, '--dry-run'];
    expect((await run(binary)).out).toContain('delete\tback/z\ufffd\n');
  });

  it('log and diff abbreviate long and binary values', async () => {
    const revision = (await run(['put', 'short/picture'], Buffer.alloc(70_000))).out.trim();
    await run(['put', 'short/text', '🙂'.repeat(100)]);
    const log = (await run(['log', 'short/', '--from', revision])).out.split('\n');
    expect(log.map((line) => line.split('\t')[5])).toEqual([
      ...[`${'🙂'.repeat(60)}…`, '(70000 bytes)', undefined],
    ]);
    await run(['put', 'short/picture', 'none']);
    expect((await run(['diff', 'short/picture', '--from', revision])).out).toBe(
      '-\tshort/picture\t(70000 bytes)\n+\tshort/picture\tnone\n',
    );
  });

  it('list, watch, txn and del work, also with --json', async () => {
    await run(['put', 'list/a', 'one']);
    await run(['put', 'list/b\n', 'two\nlines']);
    const lines = 'list/a\tone\n"list/b\\n"\t"two\\nlines"\n';
    expect((await run(['list', 'list/'])).out).toBe(lines);
    const { items } = JSON.parse((await run(['list', 'list/', '--json'])).out);
    expect(items[0]).toMatchObject({ key: 'list/a', value: 'one', encoding: 'utf8' });
    const watch = start(['watch', '--prefix', 'list/', '--from', String(items[0].mod_revision)]);
    const [first] = await once(watch.stdout, 'data');
    expect(String(first)).toContain('put\tlist/a\tone');
    watch.kill('SIGTERM');
    expect((await once(watch, 'exit'))[0]).toBe(0);
    const txn = JSON.stringify({ compare: [{ key: 'list/a', target: 'version', value: 9 }] });
    expect(await run(['txn'], txn)).toMatchObject({ code: 1 });
    expect((await run(['del', '--prefix', 'list/'])).out).toBe('2\n');
  });
});

function childrenOf(parent: number | undefined): string[] {
  return readdirSync('/proc').filter((pid) => {
    try {
      return readFileSync(`/proc/${pid}/status`, 'utf8').includes(`\nPPid:\t${parent}\n`);
    } catch {
      return false;
    }
  });
}

describe('locks', () => {
  it('unlock takes a lock from its holder, but deletes no ordinary key', async () => {
    const holder = start(['lock', 'locks/stuck', '--ttl', '6s']);
    await once(holder.stdout, 'data');
    const exited = once(holder, 'exit');
    expect((await run(['unlock', 'locks/stuck'])).code).toBe(0);
    expect((await run(['unlock', 'locks/stuck'])).code).toBe(1);
    expect((await exited)[0]).toBe(4);
    await run(['put', 'locks/stuck/data', 'secret']);
    const waiter = start(['lock', 'locks/stuck']);
    await expect
      .poll(async () => (await run(['locks', 'locks/stuck'])).out)
      .toMatch(/blocked_by\nlocks\/stuck +- .* locks\/stuck\/data\n$/);
    expect(await run(['unlock', 'locks/stuck'])).toMatchObject({
      code: 1,
      errors: expect.stringContaining('locks/stuck/data'),
    });
    expect((await run(['get', 'locks/stuck/data'])).out).toBe('secret');
    waiter.kill('SIGTERM');
    await once(waiter, 'exit');
  });

  it('a name without the segment locks needs --any-name', async () => {
    const args = ['lock', 'carts/1', '--wait', '0s'];
    expect(await run([...args, '--', 'true'])).toMatchObject({
      code: 2,
      errors: expect.stringMatching(/locks\/carts\/1.*--any-name/),
    });
    expect((await run([...args, '--any-name', '--', 'true'])).code).toBe(0);
  });

  it('a command runs while the lock is held, and its exit code is passed on', async () => {
    const script = 'echo $QUORATE_FENCE $QUORATE_LOCK; exit 7';
    const result = await run(['lock', 'locks/job', '--', 'sh', '-c', script]);
    expect(result).toMatchObject({
      code: 7,
      out: expect.stringMatching(
        /^locks%2Fjob=(\d+) {"name":"locks\/job","token":\1,"lease":.*}\n$/,
      ),
    });
    const holder = start(['lock', 'locks/job']);
    await once(holder.stdout, 'data');
    expect((await run(['lock', 'locks/job', '--wait', '0s', '--', 'true'])).code).toBe(1);
    expect((await run(['locks'])).out).toMatch(/^name .*waiting\nlocks\/job .* 0\n$/);
    holder.kill('SIGTERM');
    expect((await once(holder, 'exit'))[0]).toBe(0);
    expect((await run(['lock', 'locks/job', '--wait', '0s', '--', 'true'])).code).toBe(0);
  });

  it.each([
    ['is told to end', 'wait', 143],
    ['leaves something running', 'exit 3', 3],
  ])(
    'the lock is released only after all child processes exit, if the command %s',
    async (_when, last, code) => {
      const [ready, ended] = [file(`ready-${code}`), file(`ended-${code}`)];
      const work = `(trap 'sleep 0.5; touch ${ended}; exit' TERM; touch ${ready}; while :; do sleep 0.1; done) &`;
      const holder = start(['lock', 'locks/work', '--', 'bash', '-c', `${work} ${last}`]);
      let errors = '';
      holder.stderr.on('data', (text) => {
        errors += text;
      });
      await vi.waitFor(() => {
        expect(existsSync(ready)).toBe(true);
        expect(errors).toContain(last === 'wait' ? '' : 'work stays locked');
      }, waits.prompt);
      expect((await run(['lock', 'locks/work', '--wait', '0s', '--', 'true'])).code).toBe(1);
      holder.kill('SIGTERM');
      expect(await once(holder, 'exit')).toEqual([code, null]);
      expect(existsSync(ended)).toBe(true);
      expect((await run(['lock', 'locks/work', '--wait', '0s', '--', 'true'])).code).toBe(0);
    },
  );

  it.each(['SIGQUIT', 'SIGUSR2', 'SIGKILL'] as const)(
    '%s stops the command too',
    async (signal) => {
      // The command inherits stdout, so the pipe closes only when it has exited.
      const holder = start([
        'lock',
        `locks/${signal}`,
        '--ttl',
        '1h',
        '--',
        'sh',
        '-c',
        'echo; exec sleep 600',
      ]);
      await once(holder.stdout, 'data');
      // The shell that stops the command after SIGKILL is started second.
      await expect.poll(() => childrenOf(holder.pid)).toHaveLength(2);
      holder.kill(signal);
      expect(await once(holder, 'close')).toEqual(
        signal === 'SIGKILL' ? [null, signal] : [143, null],
      );
    },
  );

  it('elect shows the current leader to other clients', async () => {
    const leader = start(['elect', 'locks/office', 'node-7']);
    await once(leader.stdout, 'data');
    expect((await run(['elect', 'locks/office'])).out).toBe('node-7\n');
    leader.kill('SIGINT');
    await once(leader, 'exit');
    expect((await run(['elect', 'locks/office'])).code).toBe(1);
  });
});

describe('operators', () => {
  it('see members, manage tokens and tenants, and copy a tenant', async () => {
    expect((await run(['status'])).out).toContain('leader');
    expect(await run(['status', '--wait'])).toMatchObject({
      code: 0,
      out: expect.stringContaining('leader'),
      errors: expect.stringContaining('not a cluster'),
    });
    expect((await run(['members'])).out.split('\n').length).toBe(5);
    const { out: token } = await run(['tokens', 'create', 'ci', '--scope', 'read']);
    expect(token).toMatch(/^quorate_/);
    const asToken = { QUORATE_TOKEN: token.trim() };
    expect((await run(['put', 'a', 'x'], '', asToken)).code).toBe(3);
    expect((await run(['tokens'])).out).toContain('ci');
    expect((await run(['tenants', 'create', 'acme', '--size', '1'])).code).toBe(0);
    expect(await run(['tenants', 'create', 'acme'])).toMatchObject({
      code: 3,
      errors: expect.stringContaining('--if-not-exists'),
    });
    expect((await run(['tenants', 'create', 'acme', '--if-not-exists'])).code).toBe(0);
    expect((await run(['tenants'])).out).toContain('acme');
    expect((await run(['tenants', '--attention'])).out).not.toContain('acme');
    const then = (await run(['put', 'plan', 'pro', '--tenant', 'acme'])).out.trim();
    await run(['put', 'plan', 'free', '--tenant', 'acme']);
    expect((await run(['snapshot', file('acme'), '--tenant', 'acme'])).code).toBe(0);
    execFileSync('mkfifo', [file('pipe')]);
    const reader = spawn('cat', [file('pipe')]);
    const [piped, { code }] = await Promise.all([
      buffer(reader.stdout),
      run(['snapshot', file('pipe'), '--tenant', 'acme']),
    ]);
    expect([code, statSync(file('pipe')).isFIFO()]).toEqual([0, true]);
    expect(piped.length).toBe(statSync(file('acme')).size);
    const restore = ['restore', file('acme'), '--tenant', 'copy', '--at', then];
    expect((await run(restore)).code).toBe(0);
    expect((await run(['get', 'plan', '--tenant', 'copy'])).out).toBe('pro');
    const invalidAt = await run(['restore', file('acme'), '--tenant', 'whole', '--at', 'once']);
    expect([invalidAt.code, invalidAt.errors]).toEqual([
      3,
      expect.stringContaining('snapshot was restored'),
    ]);
    expect((await run(['tenants', 'clone', 'acme', 'acme-then', '--at', then])).code).toBe(0);
    expect((await run(['get', 'plan', '--tenant', 'acme-then'])).out).toBe('pro');
    const usage = ['tenants', 'usage', '--fresh'];
    expect((await run(usage)).out).toMatch(/^\d{4}-\d\d-\d\d +acme +\d/m);
    expect((await run([...usage, '--csv'])).out).toMatch(/^day,name,id,.*\r\n[\d-]+,acme,acme,\d/);
    const backup = ['tenants', 'backup', file('backups'), '--keep', '1 daily', '--json'];
    const { out } = await run(backup);
    const { saved, failures } = JSON.parse(out);
    expect([saved.map(({ name }: { name: string }) => name), failures]).toEqual([
      ['acme', 'acme-then', 'copy', 'default', 'whole'],
      0,
    ]);
    expect((await run(['restore', saved[0].file, '--tenant', 'again'])).code).toBe(0);
    expect((await run(['get', 'plan', '--tenant', 'again'])).out).toBe('free');
    const [, row = ''] = (await run(['tenants', 'delete', 'acme'])).out.split('\n');
    const [id = ''] = row.split(' ');
    expect((await run(['jobs'])).out).toMatch(/^kind +subject +state .*\n(.*\n)*\S+ +acme /);
    expect(JSON.parse((await run(['jobs', '--failing', '--json'])).out)).toEqual({ items: [] });
    expect((await run(['tenants', 'undelete', 'acme', id])).code).toBe(0);
    expect((await run(['get', 'plan', '--tenant', 'acme'])).out).toBe('free');
    expect((await run(['tenants', 'delete', 'acme', '--purge'])).code).toBe(0);
  });

  it('purge a copy by its ID, and erase a customer', async () => {
    await run(['tenants', 'create', 'gone']);
    await run(['put', 'plan', 'free', '--tenant', 'gone']);
    await run(['tenants', 'empty', 'gone']);
    const { out, errors } = await run(['tenants', 'delete', 'gone', '--json']);
    expect(errors).toContain('quorate tenants delete gone --purge --id gone');
    expect((await run(['tenants', 'delete', 'gone', '--purge', '--id', 'gone'])).code).toBe(0);
    const erased = await run(['tenants', 'erase', 'gone', '--json']);
    expect([erased.code, JSON.parse(erased.out).purged]).toEqual([0, [JSON.parse(out).id]]);
  });

  it('save tenants in a bucket of S3, and restore them from there', async () => {
    const s3 = await startS3();
    try {
      await run(['tenants', 'create', 'shop']);
      await run(['put', 'plan', 'pro', '--tenant', 'shop']);
      const backup = ['tenants', 'backup', 's3://bucket/quorate', '--keep', '1 daily', '--json'];
      const { saved } = JSON.parse((await run(backup, '', s3.env)).out);
      const { file: from } = saved.find(({ name }: { name: string }) => name === 'shop');
      expect(from).toMatch(/^s3:\/\/bucket\/quorate\/shop\/.*\.snapshot$/);
      expect((await run(['restore', from, '--tenant', 'shop-2'], '', s3.env)).code).toBe(0);
      expect((await run(['get', 'plan', '--tenant', 'shop-2'])).out).toBe('pro');
      const wrong = { ...s3.env, AWS_ACCESS_KEY_ID: 'b-key' };
      expect(await run(backup, '', wrong)).toMatchObject({
        code: 4,
        errors: expect.stringContaining('status 403'),
      });
    } finally {
      s3.close();
    }
  });

  it('pass one value per option, and revoke a token by its secret', async () => {
    const create = ['tokens', 'create', '--scope', 'read', '--prefix', 'orders/'];
    const createdToken = await run([...create, 'shop', '--json']);
    expect(createdToken.errors).toContain('can access only orders/');
    const shop = JSON.parse(createdToken.out);
    expect(shop).toMatchObject({ name: 'shop', prefixes: ['orders/'] });
    const two = await run([...create, '--prefix', 'carts/', '--json']);
    expect(JSON.parse(two.out)).toMatchObject({ name: '', prefixes: ['orders/', 'carts/'] });
    expect(await run([...create, 'carts/', 'shop'])).toMatchObject({
      code: 2,
      errors: expect.stringContaining('its own --prefix'),
    });
    const asShop = { QUORATE_TOKEN: shop.token };
    expect((await run(['whoami'], '', asShop)).out).toMatch(
      /^who +token:shop\n(.*\n)+reads +orders\/\*$/m,
    );
    expect((await run(['get', 'a'], '', asShop)).errors).toContain('run `quorate whoami`');
    const leaked = ['tokens', 'revoke', `Bearer ${shop.token}`, '--json'];
    const revoked = await run([...leaked, '--tenant', 'another']);
    expect(JSON.parse(revoked.out)).toMatchObject({ id: shop.id });
    expect((await run(['list', 'orders/'], '', asShop)).code).toBe(3);
  });

  it('limit and suspend a tenant', async () => {
    const labels = ['--label', 'plan=gold', 'team=a'];
    await run(['tenants', 'create', 'busy', '--size', '1', ...labels]);
    const limits = ['--requests-per-second', '500', '--quota-bytes', '2000000'];
    const changes = [...limits, '--remove-label', 'team', '--json'];
    expect(JSON.parse((await run(['tenants', 'update', 'busy', ...changes])).out)).toMatchObject({
      requests_per_second: 500,
      quota_bytes: 2_000_000,
      labels: { plan: 'gold' },
      size: 1,
    });
    await run(['tenants', 'suspend', 'busy']);
    expect((await run(['put', 'a', '1', '--tenant', 'busy'])).errors).toContain('tenant-suspended');
    await run(['tenants', 'resume', 'busy']);
    expect((await run(['put', 'a', '1', '--tenant', 'busy'])).code).toBe(0);
    expect((await run(['tenants', 'update', 'busy', '--quota-bytes', 'none'])).code).toBe(0);
    expect((await run(['tenants', 'get', 'busy'])).out).toMatch(/^quota_bytes +-$/m);
  });

  it('give a tenant replicas and local reads, and wait for them', async () => {
    const learners = async () =>
      JSON.parse((await run(['members', '--tenant', 'near', '--json'])).out).learners;
    const reads = ['--replicas', 'oc', '--local-reads'];
    const created = await run(['tenants', 'create', 'near', '--size', '1', ...reads]);
    expect([created.code, await learners()]).toEqual([0, [877]]);
    expect(created.out).toMatch(/replicas +local_reads +id\n.* oc +true +near/i);
    const off = ['--replicas', 'none', '--no-local-reads', '--json'];
    const updated = JSON.parse((await run(['tenants', 'update', 'near', ...off])).out);
    expect([updated.replicas, updated.local_reads, await learners()]).toEqual([[], false, []]);
    expect((await run(['tenants', 'delete', 'near', '--purge'])).code).toBe(0);
  });

  it('get a usage error when restoring from a missing file', async () => {
    for (const path of [file('nothing'), directory]) {
      const { code, errors } = await run(['restore', path, '--tenant', 'new']);
      expect([code, errors]).toEqual([2, expect.stringContaining(path)]);
      expect(errors).not.toContain('may have taken effect');
    }
  });

  it('get an error that names the token that `tenants` requires', async () => {
    const { code, errors } = await run(['tenants'], '', { QUORATE_TOKEN: 'wrong' });
    expect(code).toBe(3);
    expect(errors).toContain('requires QUORATE_API_TOKEN or an operator token');
    expect(errors).toContain('pass it as --token');
  });
});

describe('login', () => {
  it('stores the server and token in a private file, and sends the token to no other server', async () => {
    const clean = { QUORATE_URL: undefined, QUORATE_TOKEN: undefined };
    expect((await run(['login', server.url, '--token', '-'], 'wrong', clean)).code).toBe(3);
    expect((await run(['login', server.url, '--token', '-'], 'sesame\n', clean)).code).toBe(0);
    expect(statSync(login).mode & 0o777).toBe(0o600);
    await run(['put', 'kept', 'yes'], '', clean);
    expect((await run(['get', 'kept'], '', clean)).out).toBe('yes');
    expect(await run(['del', 'kept'], '', { QUORATE_TOKEN: '' })).toMatchObject({
      code: 2,
      errors: expect.stringContaining('QUORATE_TOKEN is empty'),
    });
    const other = { QUORATE_URL: server.url.replace('127.0.0.1', 'localhost'), QUORATE_TOKEN: '' };
    expect((await run(['get', 'kept'], '', other)).code).toBe(3);
    await run(['logout'], '', clean);
  });
});

describe('certificates', () => {
  const [cert, key, ca] = ['server.pem', 'server.key', 'authority.pem'].map((name) =>
    readFileSync(certPath(name)),
  );

  it("use etcdctl's flags and variables, and are saved by login", async () => {
    const { port } = new URL(server.url);
    const secure = createServer(
      { cert, key, ca, requestCert: true, rejectUnauthorized: true },
      (client) => {
        const service = connect(Number(port), '127.0.0.1');
        client.on('error', () => service.destroy()).pipe(service);
        service.on('error', () => client.destroy()).pipe(client);
      },
    ).listen(0, '127.0.0.1');
    await once(secure, 'listening');
    const { port: own } = secure.address() as { port: number };
    const at = { QUORATE_URL: `https://127.0.0.1:${own}` };
    const alice = ['--cert', certPath('alice.pem'), '--key', certPath('alice.key')];
    const all = ['--cacert', certPath('authority.pem'), ...alice];
    expect((await run([...all, 'put', 'secret', '1'], '', at)).code).toBe(0);
    const asPowerShellSaves = (name: string) => {
      const text = `\ufeff${readFileSync(certPath(name), 'utf8').replaceAll('\n', '\r\n')}`;
      writeFileSync(file(name), text, 'utf16le');
      return file(name);
    };
    const variables = {
      ETCDCTL_CACERT: asPowerShellSaves('authority.pem'),
      ETCDCTL_CERT: asPowerShellSaves('alice.pem'),
      ETCDCTL_KEY: asPowerShellSaves('alice.key'),
    };
    expect((await run(['get', 'secret'], '', { ...at, ...variables })).out).toBe('1');
    const distrusted = await run(['put', 'secret', '2', ...alice], '', at);
    expect([distrusted.code, distrusted.errors]).toEqual([4, expect.stringContaining('--cacert')]);
    const plain = await run(['get', 'secret', '--server', server.url.replace('http', 'https')]);
    expect([plain.code, plain.errors]).toEqual([4, expect.stringContaining('does not use TLS')]);
    expect(await run(['get', 'secret', '--cacert', '/nowhere'], '', at)).toMatchObject({ code: 2 });
    const none = { QUORATE_URL: undefined, QUORATE_TOKEN: undefined };
    expect((await run(['login', at.QUORATE_URL, '--token', 'sesame', ...all], '', none)).code).toBe(
      0,
    );
    expect((await run(['get', 'secret'], '', none)).out).toBe('1');
    await run(['logout']);
    secure.close();
  });
});

describe('check', () => {
  it('exits with 0 while the service is healthy, and with 1 otherwise', async () => {
    const quick = ['check', '--for', '1s', '--every', '100ms'];
    const good = await run([...quick, '--errors', '1%', '--p99', '5s', '--json']);
    expect(good.code).toBe(0);
    expect(JSON.parse(good.out)).toMatchObject({ ok: true, errors: 0 });
    expect((await run([...quick, '--p99', '0ms'])).code).toBe(1);
    expect((await run([...quick, '--server', nowhere])).code).toBe(1);
    expect((await run([...quick, '--tenant', 'default'])).code).toBe(0);
  });

  it('warns an operator of invalid settings, and still passes', async () => {
    await withServer(
      { members: 1, env: { API_TOKEN: 'sesame', REPLACE_AFTER: 'soon' } },
      async ({ url }) => {
        const check = ['check', '--for', '100ms', '--server', url, '--token'];
        const errors = expect.stringContaining('REPLACE_AFTER=soon is invalid');
        expect(await run([...check, 'sesame'])).toMatchObject({ code: 0, errors });
        expect((await run([...check, 'wrong'])).errors).not.toContain('REPLACE_AFTER');
      },
    );
  });

  it('--deep leaves no key behind, and omits the token from its report', async () => {
    const deep = ['check', '--deep', server.url, '--for', '2s', '--json'];
    const { code, out, errors } = await run(deep, '', { QUORATE_URL: nowhere });
    expect([code, errors]).toEqual([0, expect.stringContaining('wakes the tenant')]);
    const report = JSON.parse(out);
    expect(report).toMatchObject({ ok: true, linearizable: true, errors: 0, leader_moves: 3 });
    expect(report.answers).toBeGreaterThan(0);
    expect(report.rows_per_put).toBeGreaterThan(1);
    expect(report.members).toHaveLength(3);
    expect(out).not.toContain('sesame');
    expect((await run(['list', 'quorate-check/'])).out).toBe('');
    expect(await run([...deep, '--token', 'wrong'])).toMatchObject({ code: 3, out: '' });
  });
});

describe("etcd's snapshot", () => {
  /** Saved by etcd 3.4 at revision 7. `alice` may read `app/`, and `app/lock` has a lease. */
  const fixture = 'test/etcd/etcd-file/etcd-3.4.db.gz';
  const snapshot = gunzipSync(readFileSync(fixture));

  async function logIn(tenant: string, name: string, password: string): Promise<string> {
    const response = await fetch(`${server.url}/t/${tenant}/v3/auth/authenticate`, {
      method: 'POST',
      body: JSON.stringify({ name, password }),
    });
    return ((await response.json()) as { token?: string }).token ?? '';
  }

  it('is restored with its revisions and passwords, and written back', async () => {
    writeFileSync(file('etcd.db'), snapshot);
    const restored = await run(['restore', file('etcd.db'), '--tenant', 'etcd', '--json']);
    expect(restored.errors).toMatch(/revision 7: .* leases: 1, users: 2, roles: 1\nUploading/);
    expect(JSON.parse(restored.out)).toMatchObject({ revision: 7 });
    expect(await logIn('etcd', 'alice', 'password')).toBe('');
    const headers = { authorization: `Bearer ${await logIn('etcd', 'alice', 'pässword')}` };
    const get = (path: string) => fetch(`${server.url}/t/etcd/v1/kv/${path}`, { headers });
    expect(await (await get('app/a?revision=4')).text()).toBe('1');
    expect((await get('secret')).status).toBe(403);

    const token = await logIn('etcd', 'root', 'sesame');
    const changed = await fetch(`${server.url}/t/etcd/v3/auth/user/changepw`, {
      method: 'POST',
      headers: { authorization: token },
      body: JSON.stringify({ name: 'alice', password: 'new' }),
    });
    expect(changed.status).toBe(200);
    const flags = ['--format', 'etcd', '--root-password', '-', '--tenant', 'etcd'];
    const saved = await run(['snapshot', '-', ...flags], 'other\n', { QUORATE_TOKEN: token });
    expect(saved.errors).toMatch(/need a new password in etcd.*: "alice"\./);
    const bumped = ['restore', '-', '--tenant', 'back', '--bump-revision', '100', '--json'];
    expect(JSON.parse((await run(bumped, gzipSync(saved.bytes))).out).revision).toBe(107);
    expect(await logIn('back', 'root', 'other')).not.toBe('');
  });

  it('leaves nothing behind if it is damaged', async () => {
    const restore = (input: Buffer) => run(['restore', '-', '--tenant', 'damaged'], input);
    const flipped = Buffer.from(snapshot);
    flipped.write('x', flipped.indexOf('held'));
    // This one fails during the upload.
    const ours = gzipSync((await run(['snapshot', '-'])).bytes, { level: 0 }).subarray(0, -100);
    const cases = [
      [snapshot.subarray(0, 10_000), 'the etcd snapshot is truncated'],
      [flipped, 'its checksum does not match'],
      [ours, 'the gzip file is truncated'],
    ] as const;
    for (const [input, message] of cases)
      expect(await restore(input)).toMatchObject({
        code: 2,
        errors: expect.stringContaining(message),
      });
    const tar = Buffer.alloc(512);
    tar.write('ustar', 257);
    expect((await restore(gzipSync(tar))).errors).toContain('is a tar archive');
    const atTime = await run(['restore', '-', '--tenant', 'damaged', '--at', '1h'], snapshot);
    expect(atTime.errors).toMatch(/--at must be a revision from \d to 7/);
    const ofDataDirectory = await restore(snapshot.subarray(0, -32));
    expect(ofDataDirectory).toMatchObject({
      code: 0,
      errors: expect.stringContaining('the file has no checksum'),
    });
  });
});

it.for(['v1', 'v2', 'v3', 't', 'admin', 'batch', 'constructor', '404'])(
  'a tenant named %s is not mistaken for a part of the API',
  async (name) => {
    const env = { QUORATE_URL: `${server.url}/t/${name}` };
    expect(await run(['tenants', 'create', name, '--size', '1'])).toMatchObject({ code: 0 });
    expect(await run(['put', 'a', name], '', env)).toMatchObject({ code: 0 });
    expect((await run(['get', 'a', '--tenant', name])).out.trim()).toBe(name);
    expect(await run(['status'], '', env)).toMatchObject({ code: 0 });
    const range = await fetch(`${env.QUORATE_URL}/v3/kv/range`, {
      method: 'POST',
      headers: { authorization: 'Bearer sesame' },
      body: JSON.stringify({ key: btoa('a') }),
    });
    expect(await range.json()).toMatchObject({ kvs: [{ value: btoa(name) }] });
  },
);
