/**
 * Builds the console and the reference (console and docs/) into src/common/gen/console.ts, which
 * the router serves. Every Worker that contains the router therefore includes them, however it is
 * built.
 */
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join, parse } from 'node:path';
import { gzipSync } from 'node:zlib';
import { build, type Metafile } from 'esbuild';
import { readDocsPages } from './docs-pages.ts';

const root = join(import.meta.dirname, '..');
const source = join(root, 'console');
const output = join(root, 'src', 'common', 'gen');

/** Each page is served under a path with its name. */
const pages = {
  console: { script: 'main.tsx', html: 'index.html' },
  docs: { script: 'reference/main.tsx', html: 'reference/index.html' },
};

const types: Readonly<Record<string, string>> = {
  '.js': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.svg': 'image/svg+xml',
  '.json': 'application/json',
};

/** Returns esbuild's list of the bundled files. */
export async function buildConsole(): Promise<Pick<Metafile, 'inputs'>> {
  const book = fileOf('book.json', Buffer.from(JSON.stringify(readDocsPages())));
  const icon = fileOf('icon.svg', readFileSync(join(source, 'icon.svg')));
  const inputs: Metafile['inputs'] = {};
  const built = [];
  for (const [name, { script, html }] of Object.entries(pages)) {
    const { outputFiles, metafile } = await bundle(name, script);
    Object.assign(inputs, metafile.inputs);
    const files = outputFiles
      // The main style sheet already contains the styles of everything that `import()` loads.
      .filter(({ path }) => parse(path).ext !== '.css' || parse(path).name === name)
      .map(({ path, contents }) => fileOf(parse(path).base, contents));
    const page = readFileSync(join(source, html), 'utf8');
    const extraFiles = name === 'docs' ? [icon, book] : [icon];
    built.push([name, { html: page, files: Object.fromEntries([...files, ...extraFiles]) }]);
  }
  writeIfChanged(
    join(output, 'console.ts'),
    `// Written by scripts/build-console.ts.
export interface PageFile {
  readonly type: string;
  readonly etag: string;
  /** The compressed file, in base64. */
  readonly gzip: string;
}
export interface BuiltPage {
  readonly html: string;
  readonly files: Readonly<Record<string, PageFile>>;
}
export const pages: Readonly<Record<${Object.keys(pages)
      .map((name) => `'${name}'`)
      .join(' | ')}, BuiltPage>> = ${JSON.stringify(Object.fromEntries(built))};
`,
  );
  return { inputs };
}

/** Rewriting the file would restart a running development server. */
function writeIfChanged(file: string, text: string): void {
  if (existsSync(file) && readFileSync(file, 'utf8') === text) return;
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, text);
}

function bundle(name: string, script: string) {
  return build({
    absWorkingDir: root,
    entryPoints: { [name]: join(source, script) },
    outdir: name,
    write: false,
    metafile: true,
    bundle: true,
    splitting: true,
    minify: true,
    format: 'esm',
    target: 'es2022',
    charset: 'utf8',
    jsx: 'automatic',
    jsxImportSource: 'preact',
    logLevel: 'warning',
  });
}

function fileOf(name: string, content: Uint8Array): [string, object] {
  const etag = createHash('sha256').update(content).digest('base64url').slice(0, 16);
  const gzip = gzipSync(content, { level: 9 }).toString('base64');
  return [name, { type: types[parse(name).ext], etag, gzip }];
}

if (import.meta.main) await buildConsole();
