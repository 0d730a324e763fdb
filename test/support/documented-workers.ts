/** The Workers that the documentation shows, which tests and benchmarks run unchanged. */
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';

/** Returns the page's `worker.ts`. `page` is relative to the repository. */
export function workerIn(page: string): string {
  const markdown = readFileSync(resolve(import.meta.dirname, '..', '..', page), 'utf8');
  const source = /`worker\.ts`:\s+```ts\n(.*?)^```/ms.exec(markdown)?.[1];
  if (!source) throw new Error(`${page} has no worker.ts`);
  return source;
}

export const sessionWorker = () => workerIn('docs/develop/worker-recipes.md');

/** Returns the code of docs/develop/data-modeling.md as one module. */
export function moduleIn(name: 'data-modeling' | 'queries'): string {
  const page = resolve(import.meta.dirname, `../../docs/develop/${name}.md`);
  return (readFileSync(page, 'utf8').match(/(?<=^```ts\n).*?(?=^```)/gms) ?? []).join('\n');
}
