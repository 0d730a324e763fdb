/**
 * `npm run create -- DIRECTORY [starter | customers]` makes a new project from an example. The project
 * contains the package quorate-worker, so it does not need this clone. No existing file is changed.
 */
import { cpSync, existsSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import own from '../package.json' with { type: 'json' };
import { npm } from './launcher/processes.mjs';

/** The packages that each example imports or runs, besides Quorate and the tools below. */
const examples: Record<string, string[]> = {
  starter: [],
  customers: ['hono', 'valibot', 'esbuild'],
};
const tools = ['wrangler', 'vitest', '@cloudflare/vitest-plugin'];

function fail(message: string): never {
  console.error(message);
  process.exit(1);
}

const [given, example = 'starter'] = process.argv.slice(2);
const imported = Object.hasOwn(examples, example) && examples[example];
if (!given || given.startsWith('-') || !imported)
  fail('Usage: npm run create -- DIRECTORY [starter | customers]');
const directory = resolve(process.env.INIT_CWD ?? '', given);
const name = basename(directory);
if (!/^[a-z0-9]([a-z0-9-]{0,52}[a-z0-9])?$/.test(name))
  fail(`${name} will be the Worker's name, so use only lowercase letters, digits and hyphens.`);
if (existsSync(directory)) fail(`${directory} already exists. Choose a new directory.`);

const root = join(import.meta.dirname, '..');
const filter = (path: string) => !/^(\..*|node_modules)$/.test(basename(path));
cpSync(join(root, 'examples', example), directory, { recursive: true, filter });
const write = (file: string, text: string) => writeFileSync(join(directory, file), text);
const writeJson = (file: string, json: object) => write(file, `${JSON.stringify(json, null, 2)}\n`);
// Two projects with one name would replace each other's Worker, and share its data.
for (const file of globSync('wrangler.*', { cwd: directory }))
  write(file, readFileSync(join(directory, file), 'utf8').replaceAll(`"${example}`, `"${name}`));

const tested: Record<string, string> = { ...own.dependencies, ...own.devDependencies };
const versionsOf = (names: string[]) => Object.fromEntries(names.map((one) => [one, tested[one]]));
writeJson('package.json', {
  name,
  private: true,
  type: 'module',
  scripts: {
    start: 'wrangler dev --env-file dev.env',
    test: 'vitest run',
    types: 'wrangler types --env-file dev.env',
  },
  dependencies: { quorate: `file:quorate-worker-${own.version}.tgz`, ...versionsOf(imported) },
  devDependencies: versionsOf(tools),
  allowScripts: { esbuild: true, workerd: true },
});
const compilerOptions = { module: 'preserve', lib: ['es2024'], strict: true, skipLibCheck: true };
writeJson('tsconfig.json', { compilerOptions: { ...compilerOptions, noEmit: true } });
write('.gitignore', 'node_modules\n.wrangler\n.dev.vars*\n.env*\n');

for (const args of [
  ['pack', join(root, 'dist', 'light'), '--pack-destination', directory],
  ['install', '--prefix', directory, '--include=dev'],
  ['run', 'types', '--prefix', directory],
])
  if ((await npm(process.execPath, args)) !== 0)
    fail(`npm ${args[0]} failed. Fix the error above, delete ${directory}, and try again.`);
console.log(`Created ${directory}. Run "npm test" or "npm start" there.`);
