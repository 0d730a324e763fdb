import { spawnSync } from 'node:child_process';
import { expect, it } from 'vitest';

it('an uncaught exception is logged, and does not stop the process', () => {
  const faults = new URL('../../../etcd/node/bridge/common/faults.ts', import.meta.url);
  const script = `
    const { logUncaughtExceptions } = await import(${JSON.stringify(faults)});
    const forget = logUncaughtExceptions();
    setImmediate(() => { throw new Error('in a handler'); });
    setImmediate(() => Promise.reject(new Error('in a promise')));
    setImmediate(() => setImmediate(() => {
      console.log('served on');
      forget();
      throw new Error('at the end');
    }));`;
  const args = ['--input-type=module', '--eval', script];
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' });
  expect(stdout).toBe('served on\n');
  expect(stderr).toMatch(/a connection: Error: in a handler.*a connection: Error: in a promise/s);
  expect(status).toBe(1);
});
