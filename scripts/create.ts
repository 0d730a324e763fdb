/**
 * `npm run create -- DIRECTORY [TEMPLATE]` creates a project from a directory of examples/. The project
 * contains the package quorate-worker, so it does not need this clone. The launcher builds that first.
 *
 * A template's own package.json, tsconfig.json and .gitignore take precedence over the defaults here.
 * The command never changes an existing directory, and deletes the new one unless every step succeeds.
 */
import {
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import own from '../package.json' with { type: 'json' };
import { isNewEnough } from './launcher/node.mjs';
import { npm } from './launcher/processes.mjs';

interface Template {
  readonly path: string;
  /** The name in its Wrangler files. Its other Workers and its buckets add a suffix. */
  readonly worker: string;
  /** The packages that it imports or runs, if it has no package.json. */
  readonly packages?: readonly Tested[];
}

interface Manifest {
  readonly name?: string;
  readonly scripts: Record<string, string>;
  readonly engines: { readonly node: string };
  readonly dependencies?: Record<string, string>;
  readonly devDependencies?: Record<string, string>;
  readonly allowScripts?: Record<string, boolean>;
}

const root = join(import.meta.dirname, '..');
const tested = { ...own.dependencies, ...own.devDependencies };
type Tested = keyof typeof tested;
const tarball = `quorate-worker-${own.version}.tgz`;

const templates = new Map<string, Template>([
  ['starter', { path: 'examples/starter', worker: 'starter' }],
  [
    'customers',
    { path: 'examples/customers', worker: 'customers', packages: ['esbuild', 'hono', 'valibot'] },
  ],
]);
for (const file of globSync('examples/frameworks/*/package.json', { cwd: root }).sort()) {
  const name = basename(dirname(file));
  templates.set(name, { path: dirname(file), worker: `quorate-${name}` });
}

/** The scripts that the project's README describes, if the project has them. */
const purposes = {
  start: 'Starts the development server',
  test: 'Runs the tests',
  check: 'Checks the types',
  types: "Generates the types of `env`. Run it after you change Wrangler's configuration",
  preview: 'Builds the application, and serves the build',
  'deploy:store':
    "Deploys the store's Worker. Run it before the first deployment, and after you upgrade Quorate",
  deploy: 'Deploys to Cloudflare',
};

const defaultCompilerOptions = {
  target: 'es2024',
  module: 'preserve',
  lib: ['es2024'],
  types: ['@cloudflare/vitest-plugin/types'],
  strict: true,
  allowImportingTsExtensions: true,
  skipLibCheck: true,
  noEmit: true,
};

function fail(message: string): never {
  console.error(message);
  process.exit(1);
}

const versionsOf = (names: readonly Tested[]) =>
  Object.fromEntries(names.map((name) => [name, tested[name]]));

function defaultManifest({ packages = [] }: Template): Manifest {
  return {
    // Wrangler and Vitest both support these versions.
    engines: { node: '^22.19.0 || ^24.0.0 || >=26.0.0' },
    scripts: {
      start: 'wrangler dev --env-file dev.env',
      test: 'vitest run',
      check: 'tsc',
      types: 'wrangler types --env-file dev.env',
      deploy: 'wrangler deploy',
    },
    dependencies: versionsOf(packages),
    devDependencies: versionsOf(['@cloudflare/vitest-plugin', 'typescript', 'vitest']),
  };
}

/**
 * The launcher has provided the Node that runs this script, but the user's own may be too old for the
 * project's tools. The project then installs this version, which npm's scripts and npx find first.
 */
function needsOwnNode(): boolean {
  const [, version] = /\bnode\/v(\S+)/.exec(process.env.npm_config_user_agent ?? '') ?? [];
  return version !== undefined && !isNewEnough(version);
}

function complete(manifest: Manifest, name: string): Manifest {
  const { dependencies, devDependencies, allowScripts } = manifest;
  const hasNode = needsOwnNode();
  return {
    ...{ name, private: true, type: 'module' },
    ...manifest,
    name,
    dependencies: { ...dependencies, quorate: `file:${tarball}` },
    devDependencies: {
      ...(!dependencies?.wrangler && versionsOf(['wrangler'])),
      ...(hasNode && { node: process.versions.node }),
      ...devDependencies,
    },
    allowScripts: { esbuild: true, workerd: true, ...(hasNode && { node: true }), ...allowScripts },
  };
}

const commandOf = (script: string) =>
  script === 'start' || script === 'test' ? `npm ${script}` : `npm run ${script}`;

function readme(name: string, { scripts, engines, devDependencies }: Manifest): string {
  const rows = Object.entries(purposes)
    .filter(([script]) => script in scripts)
    .map(([script, purpose]) => `| \`${commandOf(script)}\` | ${purpose} |`);
  const ownNode = devDependencies?.node
    ? ' The commands above and `npx` get that version from the package `node`. To install the dependencies again, your own Node must be at least 20.19. If it is new enough for the tools, run `npm uninstall node`.'
    : '';
  const variables = scripts.start?.includes('dev.env')
    ? '\n\nIn development, the variables come from `dev.env`, which Git tracks. Put real secrets in `.dev.vars`, and add `--env-file .dev.vars` to the scripts `start` and `types`.'
    : '';
  return `# ${name}

This application runs on Cloudflare Workers, and stores its data in Quorate. Quorate's manual is in the directory \`docs\` of its repository.

| Command | Purpose |
|---|---|
${rows.join('\n')}

The tools need Node \`${engines.node}\`.${ownNode}${variables}

## Upgrade Quorate

The file \`quorate-worker-VERSION.tgz\` contains Quorate, so commit it with your code.
To take a newer version, read its \`docs/operate/upgrades.md\`, and run this in its clone:

\`\`\`sh
npm run build && npm pack ./dist/light
\`\`\`

Replace the file here with the new one, and install it:

\`\`\`sh
npm install quorate@file:quorate-worker-VERSION.tgz
\`\`\`
`;
}

function writeProject(directory: string, template: Template): Manifest {
  const name = basename(directory);
  const has = (file: string) => existsSync(join(directory, file));
  const read = (file: string) => readFileSync(join(directory, file), 'utf8');
  const write = (file: string, text: string) => writeFileSync(join(directory, file), text);
  const writeJson = (file: string, json: object) =>
    write(file, `${JSON.stringify(json, null, 2)}\n`);

  // An example that has run in the clone may contain data and secrets.
  const filter = (path: string) => !/^(\.(?!gitignore$)|node_modules$)/.test(basename(path));
  cpSync(join(root, template.path), directory, { recursive: true, filter });
  // Two projects with one name would replace each other's Worker, and share its data.
  const oldName = new RegExp(`(?<=")${template.worker}(?=["-])`, 'g');
  for (const file of globSync('**/wrangler.{jsonc,toml}', { cwd: directory }))
    write(file, read(file).replace(oldName, name));

  const given = has('package.json') ? JSON.parse(read('package.json')) : defaultManifest(template);
  const manifest = complete(given, name);
  writeJson('package.json', manifest);
  if (!has('tsconfig.json'))
    writeJson('tsconfig.json', { compilerOptions: defaultCompilerOptions });
  const ignored = new Set(['node_modules', '.wrangler', '.dev.vars*', '.env*']);
  if (has('.gitignore'))
    for (const line of read('.gitignore').trim().split('\n')) ignored.add(line);
  write('.gitignore', `${[...ignored].join('\n')}\n`);
  write('README.md', readme(name, manifest));
  return manifest;
}

const [path, templateName = 'starter', ...rest] = process.argv.slice(2);
const template = templates.get(templateName);
if (!path || path.startsWith('-') || !template || rest.length > 0)
  fail(
    `${template ? '' : `Unknown template: ${templateName}\n`}Usage: npm run create -- DIRECTORY [${[...templates.keys()].join(' | ')}]`,
  );
const directory = resolve(process.env.INIT_CWD ?? '', path);
// Cloudflare limits the name of a Worker with previews to 54 characters.
if (!/^[a-z0-9]([a-z0-9-]{0,52}[a-z0-9])?$/.test(basename(directory)))
  fail(
    `"${basename(directory)}" cannot be the Worker's name. Use at most 54 lowercase letters and digits, with hyphens only between them.`,
  );

// Without a handler, a signal would skip the cleanup. `npm` forwards signals, and its step then fails.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => {});
if (existsSync(directory)) fail(`${directory} already exists. Choose a new directory.`);
try {
  mkdirSync(dirname(directory), { recursive: true });
  mkdirSync(directory);
} catch (error) {
  fail(`Cannot create ${directory}: ${(error as Error).message}`);
}
process.on('exit', (code) => {
  if (code !== 0) rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
});

const { scripts } = writeProject(directory, template);
for (const [title, ...args] of [
  ['Packing Quorate', 'pack', join(root, 'dist', 'light'), '--pack-destination', directory],
  [
    'Installing the project',
    'install',
    '--prefix',
    directory,
    '--include=dev',
    '--include=optional',
  ],
  ['Generating its types', 'run', 'types', '--prefix', directory],
]) {
  console.error(`${title}...`);
  if ((await npm(process.execPath, args)) !== 0)
    fail(`${title} failed, so no project was created. Fix the error above, and try again.`);
}
const commands = [
  `cd ${/^[\w./\\:-]+$/.test(path) ? path : `"${path}"`}`,
  ...['test', 'start'].filter((script) => script in scripts).map(commandOf),
];
console.log(`Created ${directory}. Now run:\n\n  ${commands.join('\n  ')}`);
