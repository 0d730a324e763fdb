import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { expect, test } from 'vitest';

test('npm start keeps running after a script has closed its output', async () => {
  const program = `
    import { Readable } from 'node:stream';
    import { setTimeout as sleep } from 'node:timers/promises';
    import { printWithoutNoise } from './scripts/dev/output.ts';
    async function* requestLog() {
      for (let count = 0; count < 5; count++) yield sleep(10, 'GET /v1/kv/a 200 OK\\n');
    }
    printWithoutNoise(Readable.from(requestLog()));`;
  const child = spawn(process.execPath, ['--input-type=module', '--eval', program]);
  child.stdout.destroy();
  expect(await once(child, 'exit')).toEqual([0, null]);
});
