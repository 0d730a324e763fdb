import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { expect, it } from 'vitest';

const from = (path: string) => JSON.stringify(new URL(`../../../${path}`, import.meta.url));

it('a server keeps running when its log cannot be written', async () => {
  const script = `
    import { once } from 'node:events';
    import { setImmediate } from 'node:timers/promises';
    import { surviveLostLog } from ${from('cli/system/lost-log.ts')};
    process.stdout.on('error', () => process.exit(141));
    surviveLostLog();
    await once(process.stdin.resume(), 'end');
    for (const log of [console.log, console.error, console.log, console.error]) {
      log('a line');
      await setImmediate();
    }`;
  const child = spawn(process.execPath, ['--input-type=module', '--eval', script]);
  await Promise.all([child.stdout, child.stderr].map((pipe) => once(pipe.destroy(), 'close')));
  child.stdin.end();
  expect(await once(child, 'exit')).toEqual([0, null]);
});
