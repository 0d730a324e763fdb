/** `npm run test:method -- mutants`. See README.md. */
import { parseArgs } from 'node:util';
import { createVitest } from 'vitest/node';
import { mutants } from './catalogue.ts';
import {
  type Mutant,
  type MutatedFile,
  mutate,
  prefixOf,
  readFiles,
  root,
  testFilesOf,
} from './mutant.ts';

const help = `Usage: npm run test:method -- mutants [options]

Injects one bug at a time, and runs the test that must catch it. Exits with 1 if a test misses its
bug, or if a mutant no longer matches the source. The working tree is not changed.

  --rule N     Run only the bugs of this consensus rule
  --bug REGEX  Run only the bugs whose description matches
  --list       Print the bugs, and run nothing
  -h, --help   Print this help`;

function parseOptions() {
  try {
    const { values } = parseArgs({
      options: {
        help: { type: 'boolean', short: 'h' },
        list: { type: 'boolean' },
        rule: { type: 'string' },
        bug: { type: 'string', default: '' },
      },
    });
    return { ...values, bug: new RegExp(values.bug) };
  } catch (error) {
    console.error(`${(error as Error).message}\n\n${help}`);
    process.exit(1);
  }
}

const values = parseOptions();
if (values.help) {
  console.log(help);
  process.exit(0);
}

const selected = mutants
  .filter(({ rule }) => values.rule === undefined || rule === +values.rule)
  .filter(({ bug }) => values.bug.test(bug));
const sources = readFiles('{cli,client,console,etcd,self-hosted,src}/**/*.ts');
const tests = readFiles('test/**/*.test.ts');

let mutated: MutatedFile | null = null;
/** The results without a bug, by name pattern. Many mutants share a test. */
const baselines = new Map<string, (string | null)[]>();

/** All runs share this instance, so that only the mutated file is compiled again. */
const vitest = await createVitest(
  'test',
  {
    root,
    config: false,
    watch: false,
    // The cache would serve the source without the bug.
    fsModuleCache: false,
    testTimeout: 300_000,
    // Without the project's config, no tags are defined.
    strictTags: false,
    reporters: [{}],
    pool: 'threads',
    maxWorkers: 1,
  },
  {
    plugins: [
      {
        name: 'mutant',
        enforce: 'pre',
        transform: (_, id) => (id === mutated?.path ? { code: mutated.source, map: null } : null),
      },
    ],
  },
);

/** Returns null if the mutant's test passes without the bug and fails with it, or else the problem. */
async function checkMutant(mutant: Mutant): Promise<string | null> {
  const { rule, foundBy } = mutant;
  const prefix = prefixOf(mutant);
  const paths = testFilesOf(tests, mutant);
  const namePattern = `${prefix}.*${RegExp.escape(foundBy)}`;
  try {
    const change = mutate(sources, mutant);
    const baseline = baselines.get(namePattern) ?? (await runTests(paths, namePattern, null));
    baselines.set(namePattern, baseline);
    if (baseline.length === 0)
      return `no test${rule ? ` of rule ${rule}` : ''} is named "${foundBy}"`;
    const failure = baseline.find((error) => error !== null);
    if (failure) return `"${foundBy}" fails without the bug: ${failure}`;
    const errors = (await runTests(paths, namePattern, change)).filter((error) => error !== null);
    if (errors.length === 0) return `"${foundBy}" passes with the bug`;
    // A test may also fail for the wrong reason, such as a timeout on a busy machine.
    console.log(`  ${errors[0]?.split('\n')[0]}`);
    // These errors mean that the mutated code is broken, not that the test detected the bug.
    const crash = errors.find((error) => /^(TypeError|ReferenceError|SyntaxError)/.test(error));
    return crash ? `"${foundBy}" crashes instead of failing an assertion: ${crash}` : null;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

/** Returns one entry for each test that ran: its error, or null if it passed. */
async function runTests(paths: string[], namePattern: string, change: MutatedFile | null) {
  for (const file of [mutated, change]) if (file) vitest.invalidateFile(file.path);
  mutated = change;
  vitest.setGlobalTestNamePattern(namePattern);
  const specifications = paths.map((path) => vitest.getRootProject().createSpecification(path));
  const { testModules } = await vitest.runTestSpecifications(specifications);
  return testModules
    .filter(({ moduleId }) => paths.includes(moduleId))
    .flatMap((module) => [...module.children.allTests()].map((test) => test.result()))
    .filter(({ state }) => state !== 'skipped')
    .map(({ errors }) => (errors?.[0] ? `${errors[0].name}: ${errors[0].message}` : null));
}

let missed = 0;
for (const mutant of selected) {
  console.log(prefixOf(mutant) + mutant.bug);
  if (values.list) continue;
  const problem = await checkMutant(mutant);
  if (problem !== null) missed += 1;
  console.log(problem === null ? `  found by "${mutant.foundBy}"` : `  NOT FOUND: ${problem}`);
  // A dot matches each character that the shell or the pattern would misread.
  if (problem !== null)
    console.log(
      `  replay: npm run test:method -- mutants --bug='${mutant.bug.replace(/[^\w ]/g, '.')}'`,
    );
}
await vitest.close();
if (!values.list) console.log(`\n${selected.length - missed} of ${selected.length} bugs found`);
process.exitCode = missed === 0 && selected.length > 0 ? 0 : 1;
