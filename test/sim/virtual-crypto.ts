/** Makes Web Crypto deterministic for code that runs in virtual time. `restoreClock` undoes this. */
import { setImmediate } from 'node:timers/promises';
import { Random } from '../support/random.ts';

const operations = [
  'digest',
  'importKey',
  'deriveBits',
  'sign',
  'verify',
  'encrypt',
  'decrypt',
  'wrapKey',
  'unwrapKey',
];

/** Resolves when the caller of the latest operation has its result. Null if none is running. */
let running: Promise<void> | null = null;

export const runningCrypto = (): Promise<void> | null => running;

/**
 * Web Crypto computes on other threads, which may take any amount of real time. The world stands still
 * meanwhile, and the results arrive one at a time, in the order of the calls.
 */
export function serializeCrypto(): void {
  const real = Object.getPrototypeOf(crypto.subtle);
  for (const name of operations)
    Object.assign(crypto.subtle, {
      [name]: (...args: unknown[]) => inOrder(real[name].apply(crypto.subtle, args)),
    });
}

function inOrder(result: Promise<unknown>): Promise<unknown> {
  const turn: Promise<void> = Promise.allSettled([running, result]).then(async () => {
    await setImmediate();
    if (running === turn) running = null;
  });
  running = turn;
  return turn.then(() => result);
}

/** Tenant IDs are random, and decide which nodes hold a tenant's members. */
export function seedRandomValues(seed: number): void {
  const random = new Random(seed);
  Object.assign(crypto, {
    getRandomValues(into: ArrayBufferView) {
      const { buffer, byteOffset, byteLength } = into;
      new Uint8Array(buffer, byteOffset, byteLength).set(random.bytes(byteLength));
      return into;
    },
    randomUUID: () =>
      random
        .bytes(16)
        .toString('hex')
        .replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-'),
  });
}
