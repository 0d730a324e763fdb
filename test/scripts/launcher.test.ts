import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { root } from '../../scripts/launcher/checkout.mjs';
import { methods, stepsOf, toNodeArguments } from '../../scripts/launcher/commands.mjs';

const readJson = (name: string) => JSON.parse(readFileSync(join(root, name), 'utf8'));
const { engines } = readJson('package.json');
const { 'test:method': method, ...others } = readJson('package.json').scripts;
const scripts: Record<string, string> = {
  ...others,
  ...Object.fromEntries(Object.keys(methods).map((name) => [name, `${method} ${name}`])),
};

it.each(Object.entries(scripts))(
  'the script %s only passes existing programs to the launcher',
  (_, line) => {
    const [, words] =
      /^(?:exec )?node scripts\/run\.mjs([\w ./:-]*)$/.exec(line) ?? expect.unreachable(line);
    for (const step of words ? stepsOf(words.trim().split(' ')).steps : []) {
      const file = toNodeArguments(step).find((word) => !word.startsWith('-'));
      expect(existsSync(file), file).toBe(true);
    }
  },
);

it('allows pnpm the same install scripts as npm', () => {
  const { allowBuilds } = parse(readFileSync(join(root, 'pnpm-workspace.yaml'), 'utf8'));
  expect(allowBuilds).toEqual(readJson('package.json').allowScripts);
});

it("passes a task's arguments to its last step", () => {
  expect(stepsOf(['bench:control-planes', '--tenants', '2']).steps).toEqual([
    ['scripts/build.ts'],
    ['bench/control-planes.ts', '--tenants', '2'],
  ]);
});

it.each([
  ['linux', 'x64'],
  ['linux', 'arm64'],
  ['darwin', 'arm64'],
  ['darwin', 'x64'],
  ['win32', 'x64'],
])('the lockfile has one native package of each tool for %s-%s', (platform, arch) => {
  const locked = Object.entries<{ os?: string[]; cpu?: string[] }>(
    readJson('package-lock.json').packages,
  );
  // workerd needs glibc.
  const required = locked.filter(
    ([path, { os, cpu }]) =>
      os?.includes(platform) && cpu?.includes(arch) && !path.includes('musl'),
  );
  const tools = [
    '@biomejs/cli-',
    '@bufbuild/buf-',
    '@cloudflare/workerd-',
    '@esbuild/',
    '@rolldown/binding-',
    '@typescript/typescript-',
  ];
  for (const tool of tools)
    expect(
      required.filter(([path]) => path.startsWith(`node_modules/${tool}`)),
      tool,
    ).toHaveLength(1);
});

describe('in a checkout whose path has a space', { tags: 'posix' }, () => {
  let cwd: string;
  const write = (name: string, text = '') => {
    mkdirSync(dirname(join(cwd, name)), { recursive: true });
    writeFileSync(join(cwd, name), text);
  };

  beforeEach(() => {
    cwd = mkdtempSync(join(tmpdir(), 'quorate launcher-'));
    for (const path of ['scripts', 'cli/require-node.mjs'])
      cpSync(join(root, path), join(cwd, path), { recursive: true });
    for (const name of ['package-lock.json', 'node_modules/.package-lock.json'])
      write(name, '{"packages":{}}');
    for (const name of [
      'dist',
      'docs',
      'console',
      'client',
      'src/transfer',
      'src/common/protocol/schemas',
    ])
      write(`${name}/empty`);
    for (const name of ['README.md', 'src/common/gen/console.ts']) write(name);
    write('package.json', JSON.stringify({ scripts, engines }));
    write('no-execve.cjs', 'process.execve = () => {}');
    write(
      'scripts/serve.ts',
      `for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => { console.log(signal); process.exit(7); });
      setTimeout(() => {}, 60_000);
      console.log(process.argv.slice(2).join('|'));`,
    );
  });
  afterEach(() => rmSync(cwd, { recursive: true, force: true }));

  function start(program: string, args: string[], env: object) {
    const child = spawn(program, args, { cwd, env: { ...process.env, ...env } });
    let output = '';
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', (data) => (output += data));
    return { child, done: once(child, 'close').then(([code]) => ({ code, output })) };
  }

  it.each([
    ['SIGTERM', '', 7, 'SIGTERM'],
    ['SIGINT', '--require=./no-execve.cjs', 7, 'SIGINT'],
    ['SIGKILL', '--require=./no-execve.cjs', null, 'SIGTERM'],
  ] as const)(
    '%s to npm stops the program (%s)',
    { tags: 'long' },
    async (signal, NODE_OPTIONS, code, received) => {
      const { child, done } = start('npm', ['run', '--silent', 'serve', '--', 'a b', '$c'], {
        NODE_OPTIONS,
      });
      await Promise.race([once(child.stdout, 'data'), done]);
      child.kill(signal);
      expect(await done).toEqual({ code, output: `a b|$c\n${received}\n` });
    },
  );

  /** Runs the launcher with a package missing, and with an npm whose installation fails. */
  function launchWithout(entry: object, ...words: string[]) {
    write('package-lock.json', JSON.stringify({ packages: { 'node_modules/new': entry } }));
    write('npm-cli.js', 'process.exit(9)');
    write('scripts/serve.ts');
    return start(process.execPath, ['scripts/run.mjs', ...words], { npm_execpath: 'npm-cli.js' })
      .done;
  }

  it('discards what older dependencies have built, even if the installation is interrupted', {
    tags: 'long',
  }, async () => {
    expect(await launchWithout({}, 'scripts/serve.ts')).toMatchObject({ code: 9 });
    expect(['dist', 'src/common/gen'].filter((name) => existsSync(join(cwd, name)))).toEqual([]);
  });

  it('does not install again for a missing optional package', { tags: 'long' }, async () => {
    const result = await launchWithout({ optional: true }, 'scripts/serve.ts');
    expect(result).toEqual({ code: 0, output: '' });
  });

  it.for([
    ['scripts/dev.ts --port 9000', 1, 'set the variable PORT'],
    ['scripts/dev.ts 9000', 1, 'too many arguments'],
    ['scripts/dev.ts --help', 0, 'DATA_DIR'],
    ['create', 1, 'Usage'],
    ['create app unknown', 1, 'Unknown template'],
    ['create My_App', 1, 'lowercase'],
    ['create docs', 1, 'already exists'],
  ] as const)('handles "%s" before it installs anything', async ([line, code, message]) => {
    write('examples/frameworks/astro/package.json');
    const output = expect.stringContaining(message);
    expect(await launchWithout({}, ...line.split(' '))).toEqual({ code, output });
    expect(existsSync(join(cwd, 'dist'))).toBe(true);
  });

  it("passes a path with a space through Windows' shell", async () => {
    writeFileSync(join(cwd, 'npm'), '#!/bin/sh\nprintf "%s|" "$1" "$2"', { mode: 0o755 });
    write(
      'windows.mjs',
      `const setPlatform = (value) => Object.defineProperty(process, 'platform', { value });
      const { platform } = process;
      await import('node:child_process');
      setPlatform('win32');
      const { npm } = await import('./scripts/launcher/processes.mjs');
      setPlatform(platform);
      await npm(['pack', 'My Projects & Co']);`,
    );
    const env = { npm_execpath: 'yarn.js', PATH: `${cwd}:${process.env.PATH}` };
    const { done } = start(process.execPath, ['windows.mjs'], env);
    expect(await done).toEqual({ code: 0, output: 'pack|My Projects & Co|' });
  });

  function launchOn(version: string) {
    write(
      'version.cjs',
      `Object.defineProperty(process.versions, 'node', { value: '${version}' })`,
    );
    write('scripts/serve.ts', "console.log('started')");
    const args = ['--require=./version.cjs', 'scripts/run.mjs', 'scripts/serve.ts'];
    return start(process.execPath, args, { npm_execpath: 'npm-cli.js' }).done;
  }

  it.for(['20.18.1', '25.9.0'])('refuses Node %s before it installs anything', async (version) => {
    rmSync(join(cwd, 'node_modules'), { recursive: true });
    write('npm-cli.js', 'process.exit(9)');
    expect(await launchOn(version)).toEqual({
      code: 1,
      output: expect.stringMatching(
        `^Quorate requires Node.js 26 or later, but this is ${version}.*\n$`,
      ),
    });
    expect(existsSync(join(cwd, 'dist'))).toBe(true);
  });

  it.for(['26.0.0', '100.0.0'])('accepts Node %s', async (version) => {
    expect(await launchOn(version)).toEqual({ code: 0, output: 'started\n' });
  });
});
