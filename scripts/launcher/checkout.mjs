/** Detects what a checkout lacks. The checks take milliseconds, because every npm script runs them. */
import { existsSync, readdirSync, readFileSync, rmSync, statSync, utimesSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

export const root = join(fileURLToPath(import.meta.url), '..', '..', '..');
const generated = join(root, 'src', 'common', 'gen');

/** npm records the packages that it has installed in node_modules/.package-lock.json. */
export function packagesAreInstalled() {
  const installedFile = join(root, 'node_modules', '.package-lock.json');
  if (!existsSync(installedFile)) return false;
  const wanted = readPackages(join(root, 'package-lock.json'));
  const installed = readPackages(installedFile);
  for (const [path, entry] of Object.entries(wanted)) {
    if (path === '') continue;
    const found = installed[path];
    if (found === undefined && !entry.optional) return false;
    if (found !== undefined && found.version !== entry.version) return false;
  }
  return Object.keys(installed).every((path) => wanted[path] !== undefined);
}

function readPackages(file) {
  return JSON.parse(readFileSync(file, 'utf8')).packages;
}

/** The generated messages exist and none of their sources is newer. */
export function messagesAreGenerated() {
  const sources = join(root, 'src', 'common', 'protocol', 'schemas');
  if (!existsSync(generated)) return false;
  for (const name of readdirSync(sources)) {
    if (!name.endsWith('.proto')) continue;
    const output = join(generated, name.replace(/\.proto$/, '_pb.js'));
    if (!existsSync(output)) return false;
    if (statSync(output).mtimeMs < statSync(join(sources, name)).mtimeMs) return false;
  }
  return true;
}

/** The console and the reference exist, and none of their sources is newer. */
export function consoleIsBuilt() {
  const output = join(generated, 'console.ts');
  if (!existsSync(output)) return false;
  const builtMs = statSync(output).mtimeMs;
  const sources = [
    'console',
    'client',
    'src/transfer',
    'docs',
    'README.md',
    'scripts/build-console.ts',
  ];
  return sources.every((source) => isOlder(join(root, source), builtMs));
}

function isOlder(path, thanMs) {
  const { mtimeMs } = statSync(path);
  // A directory's time is that of the last file that was added or removed.
  if (mtimeMs > thanMs) return false;
  if (!statSync(path).isDirectory()) return true;
  return readdirSync(path).every((name) => isOlder(join(path, name), thanMs));
}

export function packageIsBuilt() {
  return existsSync(join(root, 'dist'));
}

export function removeBuiltFiles() {
  for (const path of [generated, join(root, 'dist')])
    rmSync(path, { recursive: true, force: true });
}

/** The generators leave unchanged files alone, which would otherwise look outdated forever. */
export function touchGenerated(suffix) {
  const now = new Date();
  for (const name of readdirSync(generated))
    if (name.endsWith(suffix)) utimesSync(join(generated, name), now, now);
}
