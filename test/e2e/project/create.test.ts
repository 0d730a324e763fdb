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
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { createTestHarness, unstable_readConfig } from 'wrangler';
import { parse } from 'yaml';
import own from '../../../package.json' with { type: 'json' };
import { stepsOf } from '../../../scripts/launcher/commands.mjs';
import { workerIn } from '../../support/documented-workers.ts';

const top = mkdtempSync(join(tmpdir(), 'quorate-create-'));
const read = (file: string) => readFileSync(join(top, file), 'utf8');
function write(file: string, text: string): void {
  mkdirSync(dirname(join(top, file)), { recursive: true });
  writeFileSync(join(top, file), text, { mode: 0o755 });
}

const framework = {
  'package.json': JSON.stringify({
    name: 'quorate-next',
    engines: { node: '>=26.1' },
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
  const scripts = [
    ...['scripts/create.ts', 'scripts/create', 'scripts/launcher', 'package.json'],
    ...['src/common/placement/location-hints.ts', 'src/common/protocol/limits.ts'],
  ];
  for (const path of [...scripts, 'examples/starter', 'examples/customers'])
    cpSync(join(import.meta.dirname, '..', '..', '..', path), join(top, 'clone', path), {
      recursive: true,
    });
  for (const [file, text] of Object.entries(framework))
    write(`clone/examples/frameworks/next/${file}`, text);
  write('bin/npm', '#!/bin/sh\neval "$NPM"\n');
});
afterAll(() => rmSync(top, { recursive: true, force: true }));

function create(args: string[], { npm = '', zone = 'UTC' } = {}) {
  const env = {
    ...process.env,
    PATH: `${top}/bin:${process.env.PATH}`,
    INIT_CWD: top,
    NPM: npm,
    TZ: zone,
    npm_execpath: '',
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
  const text = readFileSync(join(import.meta.dirname, '..', '..', '..', page), 'utf8');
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
  const { dependencies, devDependencies, engines } = JSON.parse(read('new/shop/package.json'));
  expect(dependencies.quorate).toBe(`file:quorate-worker-${own.version}.tgz`);
  expect(devDependencies.wrangler).toBe(own.devDependencies.wrangler);
  expect(engines).toEqual(own.engines);
  // Workers Builds reads only this file, in a project and in the repository of the deploy button.
  for (const version of [read('new/shop/.node-version'), readFileSync('.node-version', 'utf8')])
    expect(`>=${version.trim()}`).toBe(own.engines.node);
  expect(read('new/shop/README.md')).toContain('npm install quorate@file:');
});

it('runs npm in the project, and prepares it for pnpm and Yarn', async () => {
  const npm = 'echo "$1 in $PWD"';
  const { status, output } = await create(['--', 'portable'], { npm }).done;
  const project = realpathSync(join(top, 'portable'));
  expect([status, output]).toEqual([0, expect.stringContaining(`install in ${project}\n`)]);
  const { allowScripts, devDependencies } = JSON.parse(read('portable/package.json'));
  expect(parse(read('portable/pnpm-workspace.yaml')).allowBuilds).toEqual(allowScripts);
  expect(devDependencies.vite).toBe(own.devDependencies.vite);
});

it.for([
  ['America/Denver', '1=wnam,2=enam,3=weur'],
  ['America/Chicago', '1=enam,2=wnam,3=weur'],
  ['America/Sao_Paulo', '1=enam,2=wnam,3=weur'],
  ['US/Pacific', '1=wnam,2=enam,3=weur'],
  ['Europe/Berlin', '1=weur,2=eeur,3=enam'],
  ['Asia/Dubai', '1=eeur,2=weur,3=enam'],
  ['Asia/Kolkata', '1=apac,2=oc,3=wnam'],
  ['Pacific/Auckland', '1=oc,2=apac,3=wnam'],
  ['UTC', '1=weur,2=eeur,3=enam'],
  ['Unknown', '1=weur,2=eeur,3=enam'],
] as const)('chooses the regions for the time zone %s', async ([zone, hints]) => {
  const name = zone.toLowerCase().replace(/[/_]/g, '-');
  const { output } = await create([name], { zone }).done;
  expect(output).toContain(hints);
  const { vars } = unstable_readConfig({ config: join(top, name, 'wrangler.jsonc') });
  expect(vars).toEqual({ QUORATE_LOCATION_HINTS: hints });
});

it.for([
  ['three-members', ['apac', 'oc', 'wnam']],
  ['one-member', ['apac']],
] as const)(
  'with the block of the page Deploy, a project keeps its regions and takes a backup: %s',
  { tags: 'long' },
  async ([name, regions]) => {
    const root = join(import.meta.dirname, '..', '..', '..');
    const page = readFileSync(join(root, 'docs/start/deploy.md'), 'utf8');
    const [, line = '', block = ''] =
      /replace the line `(.+?)`.*?```jsonc\n(.*?)```/s.exec(page) ?? [];
    const choice = name === 'one-member' ? /also add `(.+?)`/.exec(page)?.[1] : '';
    await create([name], { zone: 'Asia/Tokyo' }).done;
    write(`${name}/wrangler.jsonc`, read(`${name}/wrangler.jsonc`).replace(line, block + choice));
    expect(read(`${name}/wrangler.jsonc`).match(/"vars"/g)).toHaveLength(1);
    write(`${name}/node_modules/quorate/worker.js`, `export * from '${root}/src/worker.ts';`);

    const names = page.match(/(?<=secret put )QUORATE_\w+/g) ?? [];
    const secrets = Object.fromEntries(names.map((each) => [each, each]));
    expect(names).toEqual(['QUORATE_API_TOKEN', 'QUORATE_BACKUP_KEYS', 'QUORATE_ALERT_URL']);
    secrets.QUORATE_BACKUP_KEYS = Buffer.alloc(32, 1).toString('base64');
    const webhook = createServer((_, response) => response.end());
    await once(webhook.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void webhook.close());
    secrets.QUORATE_ALERT_URL = `http://127.0.0.1:${(webhook.address() as AddressInfo).port}/`;
    const configPath = join(top, name, 'wrangler.jsonc');
    const server = createTestHarness({ workers: [{ configPath, secrets }] });
    onTestFinished(() => server.close());
    const { url } = await server.listen();
    expect(await (await fetch(url)).json()).toEqual({ visits: 1 });

    const { QUORATE_BACKUPS } = await server.getWorker<{ QUORATE_BACKUPS: R2Bucket }>().getEnv();
    const files = async () => (await QUORATE_BACKUPS.list()).objects.map(({ key }) => key).join();
    await expect.poll(files, { timeout: 120_000 }).toMatch(/default/);
    // workerd itself logs this if an alarm is postponed just as it fires.
    const isWorkerds = (message: string) => message.includes('SQLite alarm handler canceled');
    expect(server.getLogs().filter(({ message }) => !isWorkerds(message))).toEqual([]);

    const headers = { authorization: 'Bearer QUORATE_API_TOKEN' };
    const regionsInUse = async () => {
      const response = await fetch(new URL('/kv/v1/members', url), { headers });
      const { members } = await response.json<{ members?: { region: string }[] }>();
      return members?.map(({ region }) => region);
    };
    expect(await regionsInUse()).toEqual(regions);
    if (name !== 'one-member') return;
    const growth = { method: 'PATCH', headers, body: '{"size":3}' };
    expect((await fetch(new URL('/kv/admin/tenants/default', url), growth)).ok).toBe(true);
    await expect.poll(regionsInUse, { timeout: 120_000 }).toEqual(['apac', 'oc', 'wnam']);
  },
);

it("completes a framework's own files", async () => {
  const { status, output } = await create(['site', 'next']).done;
  expect([status, output]).toEqual([0, expect.stringMatching(/cd site\s+npm start/)]);
  expect(JSON.parse(read('site/package.json'))).toMatchObject({
    name: 'site',
    engines: { node: '>=26.1' },
    dependencies: { next: '1.0.0', quorate: expect.stringMatching(/^file:/) },
    devDependencies: { wrangler: own.devDependencies.wrangler },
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
