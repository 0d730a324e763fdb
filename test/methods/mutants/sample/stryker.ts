/** Installs Stryker on first use, so that it is not a dependency, and declares the parts of its API that we use. */
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { root } from '../mutant.ts';

const version = '10.3.0';
const directory = join(root, `node_modules/.cache/stryker-${version}`);

/** Returns the path of the main module of one of Stryker's packages. */
export function installed(name: 'core' | 'instrumenter' | 'vitest-runner'): string {
  const path = join(directory, 'node_modules/@stryker-mutator', name, 'dist/src/index.js');
  if (!existsSync(path)) {
    const packages = ['core', 'vitest-runner'].map((each) => `@stryker-mutator/${each}@${version}`);
    // Without its peer dependencies, Stryker uses the checkout's Vitest.
    const flags = ['--prefix', directory, '--legacy-peer-deps', '--ignore-scripts'];
    execFileSync('npm', ['install', ...flags, ...packages], { stdio: 'inherit' });
  }
  return path;
}

export interface StrykerMutant {
  readonly id: string;
  readonly fileName: string;
  /** Lines and columns start at 0, except in a result, where they start at 1. */
  readonly location: Record<'start' | 'end', { readonly line: number; readonly column: number }>;
  readonly replacement: string;
  readonly status?: string;
  readonly statusReason?: string;
  /** Test IDs, in the form `file#title`. */
  readonly coveredBy?: readonly string[];
  readonly killedBy?: readonly string[];
}
