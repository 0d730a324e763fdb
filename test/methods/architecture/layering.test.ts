/** Import rules between layers, and the rules that keep raft and kv deterministic. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { findFiles } from '../../support/find-files.ts';
import { importCycles, importsOf, layers, violations } from './rules.ts';

const sourceRoot = join(import.meta.dirname, '..', '..', '..', 'src');

function sources(): string[] {
  return findFiles('**/*.{ts,tsx}', { cwd: sourceRoot })
    .map((path) => path.replaceAll('\\', '/'))
    .filter((path) => !path.startsWith('api/gen/'));
}

describe('src', () => {
  it('has sources in each core layer', () => {
    const built = new Set(sources().map((path) => path.split('/')[0]));
    for (const layer of ['api', 'raft', 'kv', 'node-do', 'router']) expect(built).toContain(layer);
  });

  it('follows the layering, and raft and kv use no clock or randomness', () => {
    const found = sources().flatMap((path) =>
      violations(path, readFileSync(join(sourceRoot, path), 'utf8')),
    );
    expect(found).toEqual([]);
  });

  it('has no import cycles', () => {
    const read = (path: string) => [path, readFileSync(join(sourceRoot, path), 'utf8')] as const;
    expect(importCycles(new Map(sources().map(read)))).toEqual([]);
  });
});

describe('the rules themselves', () => {
  it.each([
    ['raft/core.ts', `import { x } from '../api/limits.ts';`],
    ['raft/core.ts', `import type { X } from '../kv/sql.ts';`],
    ['raft/core.ts', `import { create } from '@bufbuild/protobuf';`],
    ['raft/core.ts', `import assert from 'node:assert';`],
    ['kv/store.ts', `import { x } from '../raft/types.ts';`],
    ['kv/store.ts', `import { x } from '../node-do/raft-node.ts';`],
    ['kv/deep/store.ts', `export * from '../../router/app.ts';`],
    ['kv/store.ts', `import { Hono } from 'hono';`],
    ['kv/store.ts', `const x = await import('cloudflare:workers');`],
    ['node-do/raft-node.ts', `import { x } from '../router/app.ts';`],
    ['node-do/raft-node.ts', `import { Hono } from 'hono';`],
    ['router/app.ts', `import { RaftNode } from '../node-do/raft-node.ts';`],
    ['router/app.ts', `import {\n  x,\n  y,\n} from '../kv/sql.ts';`],
    ['group/send.ts', `import type { RouterEnv } from '../router/env.ts';`],
    ['group/send.ts', `import { commit } from '../control/registry.ts';`],
    ['control/alerts.ts', `import { problem } from '../router/routing/problems.ts';`],
    ['control/alerts.ts', `import { Hono } from 'hono';`],
    ['member-node.ts', `import { x } from './router/app.ts';`],
    ['member-node.ts', `import { x } from './store.ts';`],
    ['router/app.ts', `import { z } from 'zod';`],
    ['api/limits.ts', `import { x } from '../kv/sql.ts';`],
    ['api/limits.ts', `import x from '../../support/server.ts';\nimport '../../../x.ts';`],
    ['client/index.ts', `import { problems } from '../router/routing/problems.ts';`],
    ['client/index.ts', `import { setTimeout } from 'node:timers/promises';`],
    ['index.ts', `import { RaftCore } from './raft/core.ts';`],
    ['router/app.ts', `if (env.OPEN_TENANTS === 'true') open();`],
    ['router/app.ts', 'const value = call.env?.NEW_SETTING;'],
    ['control/env.ts', 'function f({ BACKUP_EVERY: every }: ControlEnv) {}'],
    ['api/stubs.ts', 'const { RAFT_NODE, NODE } = env;'],
    ['worker.ts', `serve({ ...env, OPEN_DEFAULT: 'true' });`],
    ['control/x.ts', 'fetch(url, { signal: AbortSignal.timeout(1) });'],
    ['surprise/x.ts', `export {};`],
  ])('refuse in %s: %s', (path, source) => {
    expect(violations(path, source)).not.toEqual([]);
  });

  it.each([
    ['raft', 'const at = Date.now();'],
    ['raft', 'const at = new Date;'],
    ['raft', 'if (Math.random() < 0.5) flip();'],
    ['raft', 'crypto.getRandomValues(x);'],
    ['raft', 'console.log(x);'],
    ['raft', 'setTimeout(tick, 1);'],
    ['raft', 'async function f() { await g(); }'],
    ['kv', 'keys.sort((a, b) => a.localeCompare(b));'],
    ['kv', 'new Intl.Collator();'],
    ['kv', 'const t = performance.now();'],
    ['kv', 'setInterval(f, 1);'],
    ['kv', 'const s = `at ${Date.now()}`;'],
    ['kv', `const url = 'http://x'; const at = Date.now();`],
  ])('refuse in %s: %s', (layer, source) => {
    expect(violations(`${layer}/x.ts`, source)).not.toEqual([]);
  });

  it.each([
    ['raft/core.ts', `import { x } from './log.ts';\n// No Date, no Math.random().`],
    ['raft/core.ts', `/* crypto and console are for others */ const text = 'a Promise';`],
    [
      'kv/store.ts',
      `import { x } from '../api/gen/rpc_pb.js';\nimport { create } from '@bufbuild/protobuf';`,
    ],
    ['kv/deep/x.ts', `import { x } from '../sql.ts';`],
    ['node-do/raft-node.ts', `import { DurableObject } from 'cloudflare:workers';\nDate.now();`],
    ['router/app.ts', `import { Hono } from 'hono';\nimport { x } from '../api/errors.ts';`],
    [
      'index.ts',
      `import { x } from './router/app.ts';\nexport { RaftNode } from './node-do/raft-node.ts';`,
    ],
  ])('accept in %s: %s', (path, source) => {
    expect(violations(path, source)).toEqual([]);
  });

  it('detect every form of import', () => {
    const source = `
      import a from 'a'; import * as b from "b"; import { c } from 'c'; import type { D } from 'd';
      import 'e'; export * from 'f'; export { g } from 'g'; const h = import('h');
      type I = typeof import('i'); // import no from 'no';
      import j, {
        type K,
      } from 'j';`;
    expect(importsOf(source).sort()).toEqual([...'abcdefghij']);
  });

  it('tell a cycle from a shared import', () => {
    const files = new Map([
      ['a.ts', `import './x/b.ts'; import './c.ts';`],
      ['x/b.ts', `export * from '../c.ts';`],
    ]);
    expect(importCycles(files)).toEqual([]);
    files.set('c.ts', `import type { B } from './x/b.ts';`);
    expect(importCycles(files)).toEqual(['x/b.ts > c.ts > x/b.ts']);
  });

  it('cover every layer', () => {
    expect(Object.keys(layers).sort()).toEqual([
      'api',
      'backup',
      'bridge',
      'cli',
      'client',
      'console',
      'control',
      'etcd-file',
      'group',
      'kv',
      'node-do',
      'raft',
      'router',
      'serving',
      'store',
      'testing',
      'transfer',
      'watch',
    ]);
  });
});
