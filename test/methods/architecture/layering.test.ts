/** Import rules between layers, and the rules that keep raft and kv deterministic. */
import { readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { describe, expect, it } from 'vitest';
import { findFiles } from '../../support/find-files.ts';
import { directoryCycles, importCycles, importsOf, layerOf, layers, violations } from './rules.ts';

const sourceRoot = join(import.meta.dirname, '..', '..', '..');

function sources(): string[] {
  return findFiles('{cli,client,console,etcd,self-hosted,src}/**/*.{ts,tsx}', { cwd: sourceRoot })
    .map((path) => path.replaceAll('\\', '/'))
    .filter((path) => !path.startsWith('src/common/gen/'));
}

describe('the source', () => {
  it('has sources in each core layer', () => {
    const built = new Set(sources().map(layerOf));
    for (const layer of ['common', 'raft', 'kv', 'node-do', 'router'])
      expect(built).toContain(`src/${layer}`);
  });

  it('follows the layering, and raft and kv use no clock or randomness', () => {
    const found = sources().flatMap((path) =>
      violations(path, readFileSync(join(sourceRoot, path), 'utf8')),
    );
    expect(found).toEqual([]);
  });

  const read = (path: string) => [path, readFileSync(join(sourceRoot, path), 'utf8')] as const;

  it('has no import cycles', () => {
    expect(importCycles(new Map(sources().map(read)))).toEqual([]);
  });

  it('has no top-level directories of src that import each other', () => {
    expect(directoryCycles(new Map(sources().map(read)))).toEqual([]);
  });
});

it('an example imports only packages and its own files', () => {
  const exclude = (name: string) => /node_modules|public$/.test(name);
  const files = findFiles('examples/**/*.{ts,mts,js}', { cwd: sourceRoot, exclude });
  const exampleOf = (path: string) => path.split('/', 2).join('/');
  const outside = files.flatMap((path) =>
    importsOf(readFileSync(join(sourceRoot, path), 'utf8'))
      .filter((specifier) => exampleOf(posix.join(path, '..', specifier)) !== exampleOf(path))
      .map((specifier) => `${path} imports ${specifier}`),
  );
  expect(files.length).toBeGreaterThan(15);
  expect(outside).toEqual([]);
});

describe('the rules themselves', () => {
  it.each([
    ['src/raft/core.ts', `import { x } from '../common/limits.ts';`],
    ['src/raft/core.ts', `import type { X } from '../kv/sql.ts';`],
    ['src/raft/core.ts', `import { create } from '@bufbuild/protobuf';`],
    ['src/raft/core.ts', `import assert from 'node:assert';`],
    ['src/kv/store.ts', `import { x } from '../raft/types.ts';`],
    ['src/kv/store.ts', `import { x } from '../node-do/raft-node.ts';`],
    ['src/kv/deep/store.ts', `export * from '../../router/app.ts';`],
    ['src/kv/store.ts', `import { Hono } from 'hono';`],
    ['src/kv/store.ts', `const x = await import('cloudflare:workers');`],
    ['src/node-do/raft-node.ts', `import { x } from '../router/app.ts';`],
    ['src/node-do/raft-node.ts', `import { Hono } from 'hono';`],
    ['src/router/app.ts', `import { RaftNode } from '../node-do/raft-node.ts';`],
    ['src/router/app.ts', `import {\n  x,\n  y,\n} from '../kv/sql.ts';`],
    ['src/group/send.ts', `import type { RouterEnv } from '../router/env.ts';`],
    ['src/group/send.ts', `import { commit } from '../control/registry.ts';`],
    ['src/control/alerts.ts', `import { problem } from '../router/routing/problems.ts';`],
    ['src/control/alerts.ts', `import { Hono } from 'hono';`],
    ['src/entrypoints/member.ts', `import { x } from '../router/app.ts';`],
    ['src/entrypoints/member.ts', `import { x } from '../embed/open-store.ts';`],
    ['src/router/app.ts', `import { z } from 'zod';`],
    ['src/common/limits.ts', `import { x } from '../kv/sql.ts';`],
    [
      'src/common/protocol/limits.ts',
      `import x from '../../support/server.ts';\nimport '../../../x.ts';`,
    ],
    ['client/index.ts', `import { problems } from '../src/router/routing/problems.ts';`],
    ['client/index.ts', `import { setTimeout } from 'node:timers/promises';`],
    ['src/index.ts', `import { RaftCore } from './raft/core.ts';`],
    ['src/router/app.ts', `if (env.OPEN_TENANTS === 'true') open();`],
    ['src/router/app.ts', 'const value = call.env?.NEW_SETTING;'],
    ['src/control/env.ts', 'function f({ BACKUP_EVERY: every }: ControlEnv) {}'],
    ['src/common/runtime/stubs.ts', 'const { RAFT_NODE, NODE } = env;'],
    ['src/worker.ts', `serve({ ...env, OPEN_DEFAULT: 'true' });`],
    ['src/control/x.ts', 'fetch(url, { signal: AbortSignal.timeout(1) });'],
    ['src/entrypoints/member.ts', `import { x } from './kv.ts';`],
    ['src/kv/store.ts', `import { x } from '../transfer/import.ts';`],
    ['client/index.ts', `import { x } from '../src/common/util/text.ts';`],
    ['src/group/send.ts', `import { ownEnv } from '../entrypoints/config.ts';`],
    ['src/group/send.ts', 'if (isSelfHosted(env)) wait();'],
    ['src/group/send.ts', 'if (env.DATA_FILES) measure();'],
    ['src/node-do/raft-node.ts', `if (configOf(this.env).platform === 'dev') wait();`],
    ['src/node-do/raft-node.ts', 'const { nodes, members } = configOf(env);'],
    ['src/node-do/raft-node.ts', 'const { platform } = config;'],
    ['src/node-do/raft-node.ts', 'wait(configOf(this.currentEnv()).clusterId);'],
    ['src/router/app.ts', `import { ownEnv } from '../entrypoints/config.ts';`],
    ['src/entrypoints/x.ts', `import { x } from '../embed/open-store.ts';`],
    ['src/router/app.ts', `import { x } from '../../cli/system/urls.ts';`],
    ['src/router/app.ts', `import { x } from '../../etcd/worker/gateway.ts';`],
    ['src/group/send.ts', `import { x } from '../../self-hosted/worker/stubs.ts';`],
    ['src/control/env.ts', `import type { X } from '../../self-hosted/common/node-list.ts';`],
    ['src/entrypoints/member.ts', `import { x } from '../../self-hosted/worker/index.ts';`],
    ['src/control/runner.ts', 'if (isSelfHosted(env)) wait();'],
    ['src/router/health.ts', 'if (env.NOTES) list();'],
    ['cli/commands/define.ts', `const x = await import('../../etcd/node/commands.ts');`],
    ['cli/commands/run.ts', `import { x } from '../../self-hosted/node/settings.ts';`],
    ['etcd/worker/cluster.ts', `import { x } from '../../self-hosted/common/nodes.ts';`],
    ['etcd/node/bridge/run.ts', `import { x } from '../../../cli/commands/run.ts';`],
    [
      'self-hosted/worker/endpoints/x.ts',
      `import { x } from '../../../src/entrypoints/config.ts';`,
    ],
    ['src/loose.ts', `export {};`],
    ['src/surprise/x.ts', `export {};`],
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
    expect(violations(`src/${layer}/x.ts`, source)).not.toEqual([]);
  });

  it.each([
    ['src/raft/core.ts', `import { x } from './log.ts';\n// No Date, no Math.random().`],
    ['src/raft/core.ts', `/* crypto and console are for others */ const text = 'a Promise';`],
    [
      'src/kv/store.ts',
      `import { x } from '../common/gen/rpc_pb.js';\nimport { create } from '@bufbuild/protobuf';`,
    ],
    ['src/kv/deep/x.ts', `import { x } from '../sql.ts';`],
    [
      'src/node-do/raft-node.ts',
      `import { DurableObject } from 'cloudflare:workers';\nDate.now();`,
    ],
    ['src/router/app.ts', `import { Hono } from 'hono';\nimport { x } from '../common/errors.ts';`],
    [
      'src/index.ts',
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

  it('find directories that import each other through different files', () => {
    const files = new Map([
      ['src/a/one.ts', `import './two.ts'; import '../b/deep/one.ts';`],
      ['src/b/two.ts', `import '../c/one.ts';`],
    ]);
    expect(directoryCycles(files)).toEqual([]);
    files.set('src/b/deep/three.ts', `import type { A } from '../../a/two.ts';`);
    expect(importCycles(files)).toEqual([]);
    expect(directoryCycles(files)).toEqual(['src/a > src/b > src/a']);
  });

  it('cover every layer', () => {
    expect(Object.keys(layers).sort()).toEqual([...new Set(sources().map(layerOf))].sort());
  });
});
