/** Translates the launcher's arguments into command lines for Node. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { root } from './checkout.mjs';

/** The package of each tool. The files in node_modules/.bin would need a shell on Windows. */
const packages = {
  biome: '@biomejs/biome',
  buf: '@bufbuild/buf',
  knip: 'knip',
  tsc: 'typescript',
  vitest: 'vitest',
  wrangler: 'wrangler',
};

const projects = ['src', 'client', 'cli', 'console', 'examples/config-store/page', '.'];
const types = projects.map((project) => ['tsc', '-p', project]);
export const generateMessages = [
  'buf',
  'generate',
  '--template=src/common/protocol/schemas/buf.gen.yaml',
];
const lint = ['biome', 'check', '--error-on-warnings', '.'];
const workerTypes = ['wrangler', 'types', '--include-runtime=false', '--strict-vars=false'];
const checkWorkerTypes = [...workerTypes, '--check'];
/** The banner would check online for a newer version. */
const noBanner = { WRANGLER_HIDE_BANNER: 'true' };

/** The scripts that have several steps, share a step or set a variable. */
const tasks = {
  check: { steps: [...types, lint, ['knip'], checkWorkerTypes], env: noBanner },
  types: { steps: types },
  'types:worker': { steps: [checkWorkerTypes], env: noBanner },
  lint: { steps: [lint] },
  gen: {
    steps: [
      generateMessages,
      // The tables are read from code that imports the console, which in turn contains the manual.
      ['scripts/build-console.ts'],
      ['scripts/docs-tables.ts'],
      ['scripts/build-console.ts'],
      workerTypes,
    ],
  },
  // dist/ may be older than the last pull.
  create: { steps: [['scripts/build.ts'], ['scripts/create.ts']], env: noBanner },
  'test:long': {
    steps: [['vitest', 'run', '--tags-filter=long || nightly || scaled']],
    env: { LONG_TESTS: 'true' },
  },
  'bench:app': {
    steps: [['--single-threaded-gc', '--max-semi-space-size=64', 'bench/app/main.ts']],
  },
  'bench:registry': {
    steps: [['--single-threaded-gc', '--max-semi-space-size=64', 'bench/registry.ts']],
  },
  'bench:import': {
    steps: [['--single-threaded-gc', '--max-semi-space-size=64', 'bench/import.ts']],
  },
  'bench:fleet': {
    steps: [['--max-old-space-size=8192', '--max-semi-space-size=64', 'bench/fleet.ts']],
  },
  'bench:control-planes': { steps: [['scripts/build.ts'], ['bench/control-planes.ts']] },
};

/** The command of each name that `npm run test:method` takes. test/README.md describes them. */
export const methods = {
  conformance: ['test/methods/conformance/main.ts'],
  explore: ['test/methods/explore/explore.ts'],
  locks: ['test/methods/soak/locks.ts'],
  'mutant-sample': ['test/methods/mutants/sample/main.ts'],
  mutants: ['test/methods/mutants/main.ts'],
  releases: [
    '--single-threaded-gc',
    '--max-semi-space-size=64',
    '--no-flush-bytecode',
    'test/methods/comparison/main.ts',
  ],
  watches: ['test/methods/soak/watches.ts'],
  workerd: ['test/methods/workerd/main.ts'],
};

function methodOf([name, ...args]) {
  if (Object.hasOwn(methods, name)) return [...methods[name], ...args];
  console.error(`Usage: npm run test:method -- ${Object.keys(methods).join(' | ')} [OPTION…]`);
  return process.exit(2);
}

/** The arguments of a task go to its last step. */
export function stepsOf(words) {
  const [name, ...args] = words;
  if (name === 'test:method') return { steps: [methodOf(args)] };
  if (!Object.hasOwn(tasks, name)) return { steps: [words] };
  const { steps, env } = tasks[name];
  return { steps: [...steps.slice(0, -1), [...steps.at(-1), ...args]], env };
}

/** Replaces the name of a tool with the path of its script. */
export function toNodeArguments([name, ...args]) {
  if (!Object.hasOwn(packages, name)) return [name, ...args];
  const directory = join(root, 'node_modules', packages[name]);
  const { bin } = JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8'));
  return [join(directory, bin[name]), ...args];
}
