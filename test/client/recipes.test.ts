/** Each recipe in docs/develop/recipes.md runs unchanged, and prints the output in its comments. */
import { readFileSync } from 'node:fs';
import { Hono } from 'hono';
import * as v from 'valibot';
import { expect, test } from 'vitest';
import { fixedWindow, rateLimiter } from '../../client/entries/rate-limit.ts';
import type { Client, Live, LiveSnapshot } from '../../client/index.ts';
import { inProcess } from './in-process.ts';

const page = readFileSync('docs/develop/recipes.md', 'utf8');
const [, program = ''] = /```js\n([\s\S]*?)```/.exec(page) ?? [];
const [imports = '', connecting = ''] = program.split('\n');
const recipes = [...page.matchAll(/^## (.+)\n(?:[^#\n].*\n|\n)*?```js\n([\s\S]*?)```/gm)].map(
  ([, title = '', code = '']) => [title, code] as const,
);

test('the page has a recipe under each heading', () => {
  expect(recipes.length).toBe(page.match(/^## /gm)?.length);
  expect(recipes.length).toBeGreaterThan(7);
  expect(imports).toBe("import { connect } from 'quorate-client';");
  expect(connecting).toBe("const db = connect('http://127.0.0.1:8787');");
});

const first = program.split('\n').slice(2).join('\n');

const guideExamples = ['client', 'locks', 'transactions']
  .flatMap((name) => readFileSync(`docs/develop/${name}.md`, 'utf8').split(/^#+ /m))
  .flatMap((section) =>
    [
      ...section.matchAll(/^```js\n(?:import \* as v from 'valibot';\n)?(?!import)(.*?)^```/gms),
    ].map(([, code = '']) => [section.slice(0, section.indexOf('\n')), code] as const),
  );

test('the guide has examples of the ordinary calls', () => {
  expect(guideExamples.map(([title]) => title)).toEqual(
    expect.arrayContaining(['Lists', 'Updates', 'Schemas', 'Watches', 'Run work once']),
  );
});

async function runRecipe(code: string, db: Client, log: (...values: unknown[]) => unknown) {
  const script = `export async function run({ db, v, console }) {\n${code}\n}`;
  const { run } = await import(`data:text/javascript,${encodeURIComponent(script)}`);
  await run({ db, v, console: { log } });
}

test.each([['the first program', first] as const, ...recipes, ...guideExamples])(
  'the recipe runs and prints its documented output: %s',
  async (_, code) => {
    const printed: string[] = [];
    const expected = [...code.matchAll(/console\.log\(.*\); \/\/ (.*)$/gm)].map(([, text]) => text);
    await runRecipe(code, inProcess().db, (...values) => printed.push(values.join(' ')));
    expect(expected.length).toBeGreaterThan(0);
    expect(printed).toEqual(expected);
  },
);

test('the queue keeps a message whose worker has failed, and then gives it to one of two workers', async () => {
  const { db } = inProcess();
  const recipe = new Map(recipes).get('Process a queue') ?? '';
  const crash = () => {
    throw new Error('crashed');
  };
  await expect(runRecipe(recipe, db, crash)).rejects.toThrow('crashed');
  const loop = recipe.slice(recipe.indexOf('for await'));
  const done: unknown[] = [];
  await Promise.all([1, 2].map(() => runRecipe(loop, db, (text) => done.push(text))));
  expect(done).toEqual(['send mail']);
  expect(await db.get('queue/1')).toBeNull();
});

test('the React hook in docs/develop/live.md follows its current prefix', async () => {
  const manual = readFileSync('docs/develop/live.md', 'utf8');
  const [, hook = ''] = /from 'react';\s+export ([\s\S]*?)```/.exec(manual) ?? [];
  const script = `export default ({ useMemo, useSyncExternalStore }) => ${hook}`;
  const { default: withReact } = await import(`data:text/javascript,${encodeURIComponent(script)}`);
  type Store = Live<LiveSnapshot>;
  let memo: { value: unknown; inputs: unknown[] } | undefined;
  let store: Store['subscribe'] | undefined;
  let unsubscribe = () => {};
  const useLive = withReact({
    useMemo(create: () => unknown, inputs: unknown[]) {
      if (!memo?.inputs.every((input, at) => input === inputs[at]))
        memo = { value: create(), inputs };
      return memo.value;
    },
    useSyncExternalStore(subscribe: Store['subscribe'], getSnapshot: Store['getSnapshot']) {
      if (subscribe !== store) {
        unsubscribe();
        unsubscribe = subscribe(() => {});
        store = subscribe;
      }
      return getSnapshot();
    },
  });
  const { db } = inProcess();
  await db.put('a/flag', 1);
  await db.put('b/flag', 2);
  await expect.poll(() => useLive(db, 'a/').items).toMatchObject([{ value: '1' }]);
  expect(useLive(db, 'b/')).toMatchObject({ items: [], status: 'loading' });
  await expect.poll(() => useLive(db, 'b/').items).toMatchObject([{ value: '2' }]);
  await db.delete('b/flag');
  await expect.poll(() => useLive(db, 'b/')).toMatchObject({ items: [], status: 'live' });
  unsubscribe();
});

test('the Hono middleware in docs/develop/integrations.md limits each user', async () => {
  const integrations = readFileSync('docs/develop/integrations.md', 'utf8');
  const [, code = ''] = /## Hono\n[\s\S]*?```js\n([\s\S]*?)```/.exec(integrations) ?? [];
  const { run } = await import(
    `data:text/javascript,${encodeURIComponent(`export function run(app, limiter) {${code}}`)}`
  );
  const app = new Hono<{ Variables: { userId: string } }>().use((c, next) => {
    c.set('userId', c.req.path);
    return next();
  });
  run(
    app,
    rateLimiter(inProcess().db, {
      limits: { api: fixedWindow({ limit: 1, per: '1h' }) },
    }),
  );
  app.get('*', (c) => c.text('ok'));
  const responses = [];
  for (const path of ['/ann', '/bob', '/ann']) responses.push(await app.request(path));
  expect(responses.map(({ status }) => status)).toEqual([200, 200, 429]);
  expect(Number(responses[2]?.headers.get('retry-after'))).toBeGreaterThan(3_000);
});
