/** The differences from a release that are deliberate. README.md explains the fields. */
import type { Accepted } from './acceptance.ts';

export const accepted: readonly Accepted[] = [];
