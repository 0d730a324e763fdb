/**
 * Makes workerd log its garbage collections. It is preloaded into `scripts/serve.ts` with `--import`,
 * so it also works with the checkout of an earlier release.
 */
import { pathToFileURL } from 'node:url';
import { sourcePath } from '../../scripts/source-path.ts';

const script = process.argv[1] ?? '';
if (script.endsWith('serve.ts')) {
  const config = pathToFileURL(
    sourcePath(`${script}/../..`, 'self-hosted/node/serving/workerd-config.ts'),
  );
  const { v8Flags } = (await import(config.href)) as { v8Flags: string[] };
  v8Flags.push('--trace-gc', '--trace-gc-nvp');
}
