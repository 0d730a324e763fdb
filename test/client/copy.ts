import { build } from 'esbuild';

type Library = typeof import('../../client/index.ts') &
  typeof import('../../client/entries/admin.ts');

/** Loads a minified copy of the client, which has its own classes, and has logged no warning yet. */
export async function copyOfClient(): Promise<Library> {
  const contents = "export * from './index.ts'; export * from './entries/admin.ts';";
  const { outputFiles } = await build({
    stdin: { contents, resolveDir: `${import.meta.dirname}/../../client` },
    bundle: true,
    minify: true,
    format: 'esm',
    write: false,
  });
  const code = `${outputFiles[0]?.text}// ${crypto.randomUUID()}`;
  return import(`data:text/javascript,${encodeURIComponent(code)}`);
}
