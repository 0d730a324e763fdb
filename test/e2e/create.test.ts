/**
 * `npm run create` in a small repository, where a script stands in for npm. package.test.ts runs the
 * projects' tests, and its nightly test runs the whole command.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import own from '../../package.json' with { type: 'json' };
import { stepsOf } from '../../scripts/launcher/commands.mjs';
import { workerIn } from '../support/documented-workers.ts';

const top = mkdtempSync(join(tmpdir(), 'quorate-create-'));
const read = (file: string) => readFileSync(join(top, file), 'utf8');
function write(file: string, text: string): void {
  mkdirSync(dirname(join(top, file)), { recursive: true });
  writeFileSync(join(top, file), text, { mode: 0o755 });
}

const framework = {
  'package.json': JSON.stringify({
    name: 'quorate-next',
    engines: { node: '>=24' },
    scripts: { start: 'next dev', types: 'wrangler types' },
    dependencies: { next: '1.0.0' },
  }),
  'tsconfig.json': '{ /* its own */ }',
  '.gitignore': '.next\nnode_modules\n',
  '.dev.vars': 'SECRET=1',
  'node_modules/next/index.js': '',
  'wrangler.jsonc': '"name": "quorate-next", "service": "quorate-next-store", "tag": "next"',
  'store/wrangler.jsonc': '"name": "quorate-next-store", "tag": "quorate"',
};

beforeAll(() => {
  const scripts = ['scripts/create.ts', 'scripts/launcher', 'package.json'];
  for (const path of [...scripts, 'examples/starter', 'examples/customers'])
    cpSync(join(import.meta.dirname, '..', '..', path), join(top, 'clone', path), {
      recursive: true,
    });
  for (const [file, text] of Object.entries(framework))
    write(`clone/examples/frameworks/next/${file}`, text);
  write('bin/npm', '#!/bin/sh\neval "$NPM"\n');
});
afterAll(() => rmSync(top, { recursive: true, force: true }));

function create(args: string[], { npm = '', node = '24.11.0' } = {}) {
  const env = {
    ...process.env,
    PATH: `${top}/bin:${process.env.PATH}`,
    INIT_CWD: top,
    NPM: npm,
    npm_execpath: '',
    npm_config_user_agent: `npm/11.0.0 node/v${node} linux x64`,
  };
  const child = spawn(process.execPath, [join(top, 'clone/scripts/create.ts'), ...args], { env });
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (data) => (output += data));
  const done = once(child, 'close').then(([status]) => ({ status, output }));
  return { child, done, output: () => output };
}

it("the tutorial shows the starter's files", () => {
  const page = 'docs/start/own-worker.md';
  expect(workerIn(page)).toBe(read('clone/examples/starter/worker.ts'));
  const config = read('clone/examples/starter/wrangler.jsonc').replace('starter', 'own-worker');
  const text = readFileSync(join(import.meta.dirname, '..', '..', page), 'utf8');
  expect(text).toContain(config);
});

it('builds the package before it packs it', () => {
  expect(stepsOf(['create', 'app']).steps).toEqual([
    ['scripts/build.ts'],
    ['scripts/create.ts', 'app'],
  ]);
});

it('names the Worker and its bucket after the directory, and keeps the rest', async () => {
  const { status, output } = await create(['new/shop', 'customers']).done;
  expect([status, output]).toEqual([
    0,
    expect.stringMatching(/cd new\/shop\s+npm test\s+npm start/),
  ]);
  expect(read('new/shop/wrangler.toml')).toBe(
    read('clone/examples/customers/wrangler.toml')
      .replace('"customers"', '"shop"')
      .replace('"customers-backups"', '"shop-backups"'),
  );
  const { dependencies, devDependencies } = JSON.parse(read('new/shop/package.json'));
  expect(dependencies.quorate).toBe(`file:quorate-worker-${own.version}.tgz`);
  expect(devDependencies.wrangler).toBe(own.devDependencies.wrangler);
  expect(devDependencies.node).toBeUndefined();
  expect(read('new/shop/README.md')).toContain('npm install quorate@file:');
});

it("completes a framework's own files, and adds a Node if the user's is too old", async () => {
  const { status, output } = await create(['site', 'next'], { node: '20.18.1' }).done;
  expect([status, output]).toEqual([0, expect.stringMatching(/cd site\s+npm start/)]);
  expect(JSON.parse(read('site/package.json'))).toMatchObject({
    name: 'site',
    engines: { node: '>=24' },
    dependencies: { next: '1.0.0', quorate: expect.stringMatching(/^file:/) },
    devDependencies: { wrangler: own.devDependencies.wrangler, node: process.versions.node },
  });
  expect(read('site/wrangler.jsonc')).toBe(
    '"name": "site", "service": "site-store", "tag": "next"',
  );
  expect(read('site/store/wrangler.jsonc')).toBe('"name": "site-store", "tag": "quorate"');
  expect(read('site/tsconfig.json')).toBe(framework['tsconfig.json']);
  expect(read('site/.gitignore')).toBe('node_modules\n.wrangler\n.dev.vars*\n.env*\n.next\n');
  expect(read('site/README.md')).not.toContain('npm test');
  for (const name of ['.dev.vars', 'node_modules'])
    expect(existsSync(join(top, 'site', name))).toBe(false);
});

it.each([
  [['taken'], 'already exists'],
  [['My App'], 'lowercase'],
  [['app', 'unknown'], '[starter | customers | next]'],
])('changes nothing for %j', async (args, message) => {
  write('taken/mine', '');
  const before = readdirSync(top);
  expect(await create(args).done).toEqual({ status: 1, output: expect.stringContaining(message) });
  expect([readdirSync(top), readdirSync(join(top, 'taken'))]).toEqual([before, ['mine']]);
});

it('leaves no project if its last step fails', async () => {
  const { status, output } = await create(['failed'], { npm: 'test $1 != run' }).done;
  expect([status, output]).toEqual([1, expect.stringContaining('no project was created')]);
  expect(existsSync(join(top, 'failed'))).toBe(false);
});

it('leaves no project if it is interrupted', async () => {
  const run = create(['stopped'], { npm: 'echo ready; exec sleep 600' });
  await expect.poll(run.output).toContain('ready');
  run.child.kill('SIGINT');
  expect((await run.done).status).toBe(1);
  expect(existsSync(join(top, 'stopped'))).toBe(false);
});
