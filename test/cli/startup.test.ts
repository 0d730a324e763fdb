/** Everything that `quorate` imports statically slows down the start of every command. */
import { build } from 'esbuild';
import { expect, it } from 'vitest';

it('libraries that only some commands need are loaded on demand', async () => {
  const main = 'cli/main.ts';
  const { metafile } = await build({
    entryPoints: [main],
    bundle: true,
    format: 'esm',
    platform: 'node',
    packages: 'external',
    write: false,
    metafile: true,
  });
  const loaded = new Set([main]);
  for (const file of loaded)
    for (const { kind, path } of metafile.inputs[file]?.imports ?? [])
      if (kind === 'import-statement') loaded.add(path);
  const slow = [
    '@grpc/grpc-js',
    '@prometheus-io/client',
    'ws',
    'yaml',
    'jsonc-parser',
    'bcryptjs',
    'fs-native-extensions',
  ];
  expect(loaded).toContain('commander');
  expect(slow.filter((name) => loaded.has(name))).toEqual([]);
});
