/**
 * Runs before each file of the unit project. Files share processes and modules. Some end with fake timers
 * or on a simulated world's clock, and most leave something in the router's caches.
 */
import { flushCompileCache } from 'node:module';
import { afterAll, vi } from 'vitest';
import { restartSteadyClock } from '../../src/common/runtime/clock.ts';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import { beginFile, restoreClock } from './real-clock.ts';

vi.useRealTimers();
beginFile();
restartSteadyClock();
enterIsolate(new Isolate());
// Shares the modules that this process has compiled with the other workers. Node would wait until it exits.
flushCompileCache();
// Vitest cannot import this file for the next test file while a simulated clock is running.
afterAll(restoreClock);
