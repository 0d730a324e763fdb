/**
 * Other people's tools against `npm start`: the linters, three generated clients, and the code of
 * docs/reference/rest.md. .ci/languages installs the tools, and runs this file.
 */
import assert from 'node:assert/strict';
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { createInterface } from 'node:readline';
import { after, before, test } from 'node:test';
import { promisify } from 'node:util';
import { buildSync } from 'esbuild';
import { freePort } from '../../support/free-port.ts';

const here = import.meta.dirname;
const root = join(here, '..', '..', '..');
const cwd = join(here, 'generated');
const env = {
  ...process.env,
  PATH: join(here, 'node_modules', '.bin') + delimiter + process.env.PATH,
};
const limits = { timeout: 300_000 };
const port = await freePort();
const url = `http://127.0.0.1:${port}`;
const dataDirectory = mkdtempSync(join(tmpdir(), 'quorate-languages-'));
let server: ChildProcess;

const readForServer = (...path: string[]) =>
  readFileSync(join(...path), 'utf8').replaceAll('http://127.0.0.1:8787', url);
const save = (name: string, text: string) => writeFileSync(join(cwd, name), text);
const [, page = ''] = readForServer(root, 'docs', 'reference', 'rest.md').split(
  '## Other languages',
);

function blockOf(language: string, index = 0): string {
  const blocks = [...page.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\``, 'gms'))];
  return blocks[index]?.[1] ?? assert.fail(`the page lacks a block of ${language}`);
}

/** Fails with the command's output unless it exits with 0. */
async function run(command: string): Promise<string> {
  const running = promisify(execFile)('sh', ['-c', command], { cwd, env, ...limits });
  return (
    await running.catch(({ stdout, stderr }) => assert.fail(`${command}\n${stdout}${stderr}`))
  ).stdout;
}

/** Returns the first line that a program prints, and stops the program, because a watch never ends. */
async function firstLineOf(program: string, ...args: string[]): Promise<string | undefined> {
  const child = spawn(program, args, { cwd, env, stdio: ['ignore', 'pipe', 'inherit'], ...limits });
  try {
    for await (const line of createInterface(child.stdout)) return line;
    return undefined;
  } finally {
    child.kill();
  }
}

/** Checks a program's types, and returns the name of its bundle. */
async function compile(name: string): Promise<string> {
  const options = '--strict --noEmit --skipLibCheck --target es2022 --module preserve --types node';
  await run(`tsc ${options} ${name}.ts`);
  const outfile = join(cwd, `${name}.mjs`);
  buildSync({
    entryPoints: [join(cwd, `${name}.ts`)],
    outfile,
    bundle: true,
    format: 'esm',
    platform: 'node',
  });
  return outfile;
}

before(async () => {
  rmSync(cwd, { recursive: true, force: true });
  mkdirSync(cwd);
  server = spawn('npm', ['start'], {
    cwd: root,
    env: { ...process.env, PORT: String(port), DATA_DIR: dataDirectory },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  await new Promise((resolve, reject) => {
    server.stdout?.on('data', (text) => String(text).includes('Ready on') && resolve(text));
    server.once('exit', () => reject(new Error('npm start has exited')));
  });
  save('openapi.json', await (await fetch(`${url}/openapi.json`)).text());
  for (const name of readdirSync(join(here, 'programs')))
    save(name, readForServer(here, 'programs', name));
  await run(blockOf('sh'));
  await run('openapi-typescript openapi.json -o schema.ts');
}, limits);

after(async () => {
  if (server.kill()) await once(server, 'exit');
  rmSync(dataDirectory, { recursive: true, force: true });
});

test('Spectral reports no error', async () => {
  save('spectral.json', JSON.stringify({ extends: ['spectral:oas'] }));
  await run('spectral lint --ruleset spectral.json --display-only-failures openapi.json');
});

test('Redocly reports no error, and no example that differs from its schema', async () => {
  const report = await run('redocly lint --format json --max-problems 1000 openapi.json');
  const problems: { ruleId: string }[] = JSON.parse(report).problems;
  assert.deepEqual(
    problems.filter(({ ruleId }) => ruleId.includes('example')),
    [],
  );
});

test("Postman's collection sends a bearer token", async () => {
  await run('openapi2postmanv2 --spec openapi.json --output postman.json');
  assert.equal(JSON.parse(readFileSync(join(cwd, 'postman.json'), 'utf8')).auth?.type, 'bearer');
});

for (const name of ['hey-api', 'openapi-fetch'])
  test(`a program that uses ${name} compiles and works`, async () => {
    assert.equal(await firstLineOf('node', await compile(name)), 'done');
  });

test('a program that uses orval compiles and works', async () => {
  const output = {
    target: 'orval-client.ts',
    client: 'fetch',
    baseUrl: url,
    urlEncodeParameters: true,
  };
  save(
    'orval.config.js',
    `export default ${JSON.stringify({ api: { input: './openapi.json', output } })}`,
  );
  await run('orval');
  assert.equal(await firstLineOf('node', await compile('orval')), 'done');
});

const watched = 'put city Basel';

test("the manual's Python works", async () => {
  assert.equal(await firstLineOf('python3', '-c', blockOf('python')), watched);
});

test("the manual's Go works", async () => {
  save('manual.go', blockOf('go'));
  await run('go vet manual.go && go build -o manual manual.go');
  assert.equal(await firstLineOf('./manual'), watched);
});

test("the manual's generated client works", async () => {
  save('manual-hey-api.ts', blockOf('ts'));
  assert.equal(await firstLineOf('node', await compile('manual-hey-api')), watched);
});

test("the manual's put with openapi-fetch stores the value without quotes", async () => {
  save('manual-fetch.ts', blockOf('ts', 1));
  await run(`node ${await compile('manual-fetch')}`);
  assert.equal(await (await fetch(`${url}/v1/kv/city`)).text(), 'Bern');
});
