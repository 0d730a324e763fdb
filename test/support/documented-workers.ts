/** The Workers that the documentation shows, which tests and benchmarks run unchanged. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';

/** Returns the page's `worker.ts`. `page` is relative to the repository. */
export function workerIn(page: string): string {
  const markdown = readFileSync(resolve(import.meta.dirname, '..', '..', page), 'utf8');
  const source = /`worker\.ts`:\s+```ts\n(.*?)^```/ms.exec(markdown)?.[1];
  if (!source) throw new Error(`${page} has no worker.ts`);
  return source;
}

/** A file's name and a colon, alone or at the end of a numbered step, and then a block of code. */
const captionedBlock = /^(?:\d\. [^\n]*)?`([\w.]+)`:\n\n( *)```(\w+)\n(.*?)^\2```/gms;

/** Does what a reader does: saves each block that names its file, or applies it to that file if it is a diff. */
export function saveFiles(markdown: string, directory: string): void {
  for (const [, name = '', indent, language, block = ''] of markdown.matchAll(captionedBlock)) {
    const path = join(directory, name);
    const text = block.replace(new RegExp(`^${indent}`, 'gm'), '');
    writeFileSync(path, language === 'diff' ? patched(readFileSync(path, 'utf8'), text) : text);
  }
}

/** `// …` separates the parts of a diff. Each must fit in exactly one place. */
function patched(source: string, diff: string): string {
  for (const part of diff.split(/^ +\/\/ …\n/m)) {
    const without = (lines: RegExp) => part.replace(lines, '').replace(/^./gm, '');
    const around = `\n${source}`.split(`\n${without(/^\+.*\n/gm)}`);
    if (around.length !== 2) throw new Error(`This fits ${around.length - 1} times:\n${part}`);
    source = around.join(`\n${without(/^-.*\n/gm)}`).slice(1);
  }
  return source;
}

export const sessionWorker = () => workerIn('docs/develop/worker-recipes.md');

/** Returns the code of docs/develop/data-modeling.md as one module. */
export function moduleIn(name: 'data-modeling' | 'queries'): string {
  const page = resolve(import.meta.dirname, `../../docs/develop/${name}.md`);
  return (readFileSync(page, 'utf8').match(/(?<=^```ts\n).*?(?=^```)/gms) ?? []).join('\n');
}
