/**
 * The configuration of `npm run test:etcd`, whose tests need installed programs: comparisons with a
 * real etcd and Kubernetes (test/methods/etcd), and the client library in Chromium (test/methods/browser).
 */
import { defineConfig } from 'vitest/config';
import { setSeed } from './support/choose-seed.ts';
import { projectFiles } from './support/projects.ts';
import './support/quick.ts';
import { QuietReporter } from './support/reporter.ts';

setSeed();

export default defineConfig({
  test: {
    name: 'etcd',
    environment: 'node',
    include: projectFiles.programs,
    reporters: [new QuietReporter('npm run test:etcd')],
    silent: 'passed-only',
    fileParallelism: false,
    testTimeout: 180_000,
    hookTimeout: 30_000,
  },
});
