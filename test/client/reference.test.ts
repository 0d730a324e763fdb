/** The examples in the client's doc comments compile and run. `npm run gen` copies them into this page. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { transform } from 'esbuild';
import { expect, onTestFinished, test } from 'vitest';
import { Client, connect, procedure, table, task } from '../../client/index.ts';
import { inProcess } from './in-process.ts';

const page = readFileSync('docs/reference/client-reference.md', 'utf8');
const examples = page.split(/^#+ /m).flatMap((section) =>
  [...section.matchAll(/^Example:\n\n```ts\n(.*?)^```/gms)].map(([, code = '']) => ({
    name: section.slice(0, section.indexOf('\n')),
    // The block lets an example declare its own `db`.
    run: `async ({ db, connect, procedure, table, task, console }: Scope) => {{\n${code}}}`,
  })),
);

test('every method of a client has an example', () => {
  const own = Object.entries(Object.getOwnPropertyDescriptors(Client.prototype));
  const methods = own.filter(([name, { value }]) => value && name !== 'constructor');
  const expected = ['get', 'txn', 'leases.grant', ...methods.map(([name]) => name)];
  expect(examples.map(({ name }) => name)).toEqual(
    expect.arrayContaining(expected.map((name) => `db.${name}`)),
  );
});

test('the examples have no type errors', () => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-examples-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const source = `import type * as quorate from ${JSON.stringify(resolve('client/index.ts'))};
    type Scope = { db: quorate.Client; connect: typeof quorate.connect; procedure: typeof quorate.procedure; table: typeof quorate.table; task: typeof quorate.task; console: Console };
    declare const process: { env: Record<string, string | undefined> };
    export default [${examples.map(({ run }) => run).join(',\n')}];`;
  writeFileSync(join(directory, 'examples.ts'), source);
  const flags = `--noEmit --strict --exactOptionalPropertyTypes --noUncheckedIndexedAccess
    --allowImportingTsExtensions --module preserve --target esnext examples.ts`.split(/\s+/);
  const tsc = resolve('node_modules/typescript/bin/tsc');
  const { stdout, status } = spawnSync(process.execPath, [tsc, ...flags], { cwd: directory });
  expect([String(stdout), status]).toEqual(['', 0]);
});

// A watch never ends. recipes.test.ts runs two.
test.each(examples.filter(({ name }) => name !== 'db.watch'))(
  'the example of $name runs',
  async ({ run }) => {
    const { db } = inProcess();
    await db.put('users/ann', { name: 'ann' });
    await db.put('credits/ann', 50);
    const { code } = await transform(`export default ${run}`, { loader: 'ts' });
    const example = await import(`data:text/javascript,${encodeURIComponent(code)}`);
    await example.default({ db, connect, procedure, table, task, console: { log() {} } });
  },
);
