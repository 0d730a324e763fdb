/** Writes the type declarations of all packages. */
import { execFileSync } from 'node:child_process';
import { globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, posix } from 'node:path';

const root = join(import.meta.dirname, '..');

/**
 * The modules whose types are published besides the client's, and their released paths in dist/.
 * Their types may refer only to each other and to the client's.
 */
const published: Readonly<Record<string, string>> = {
  'src/worker': 'worker',
  'src/service': 'service',
  'src/embed/open-store': 'store',
  'src/embed/open-tenant': 'tenant',
  'src/embed/types': 'store/types',
  'src/common/settings/settings': 'api/settings',
  'self-hosted/node/testing/index': 'testing/index',
  'src/testing/faults': 'testing/faults',
};

const relativeImport = /(?<=['"])(\.[\w./-]+)\.ts(?=['"])/g;

export function buildTypes(dist: string, ...compilerFlags: string[]): void {
  const tsc = join(root, 'node_modules', 'typescript', 'bin', 'tsc');
  const emit = (project: string, directory: string) =>
    execFileSync(process.execPath, [tsc, '-p', project, '--outDir', directory, ...compilerFlags], {
      cwd: root,
      stdio: 'inherit',
    });

  const emitted = join(dist, 'types');
  emit('scripts/types.json', emitted);
  for (const [source, target] of Object.entries(published)) {
    const types = readFileSync(join(emitted, `${source}.d.ts`), 'utf8');
    mkdirSync(dirname(join(dist, target)), { recursive: true });
    writeFileSync(join(dist, `${target}.d.ts`), withPublishedImports(types, source, target));
  }
  rmSync(emitted, { recursive: true });

  emit('scripts/types-client.json', join(dist, 'client'));
  for (const name of globSync('{client,testing}/**/*.d.ts', { cwd: dist })) {
    const types = readFileSync(join(dist, name), 'utf8');
    // Imports that end in `.ts` work only within this project.
    writeFileSync(join(dist, name), types.replaceAll(relativeImport, '$1.js'));
  }
}

function withPublishedImports(types: string, source: string, target: string): string {
  return types.replaceAll(relativeImport, (_, specifier: string) => {
    const imported = posix.join(posix.dirname(source), specifier);
    const path = posix.relative(posix.dirname(target), published[imported] ?? imported);
    return `${path.startsWith('.') ? '' : './'}${path}.ts`;
  });
}
