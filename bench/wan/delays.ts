/**
 * Applies the benchmarks' model of Cloudflare to the simulated members of test/sim. Unlike in app/object.ts, requests
 * do not queue for an object's thread.
 */

import { type Region, roundTripMs } from '../../cli/commands/drill/assumed.ts';
import type { SlowKind } from '../../test/sim/slowdowns.ts';
import { commitMs, threadMs } from '../support/cloudflare.ts';

/** The duration of a call to an object that writes nothing. */
export const callMs = (from: Region, to: Region) => roundTripMs(from, to) + threadMs.request;

export const commitDelayMs = (kind: SlowKind) => (kind === 'commit' ? commitMs : 0);
