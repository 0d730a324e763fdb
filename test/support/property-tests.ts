/** Configures fast-check before each test file. */
import * as fc from 'fast-check';
import { testSeed } from './seed.ts';

// By default, random arrays and strings stop at about ten items, whatever their `maxLength`.
fc.configureGlobal({ seed: testSeed, defaultSizeToMaxWhenMaxSpecified: true });
