/**
 * The router in a test, as in an isolate that has just started: nothing is left of earlier requests, even of those that
 * still wait. What the router keeps for all requests has to be forgotten here too.
 */
import { steadyMs } from '../../src/api/clock.ts';
import type { TenantId } from '../../src/api/member.ts';
import { forgetSchedule } from '../../src/control/backups/round.ts';
import { forgetRegistry } from '../../src/control/registry.ts';
import { forgetNames } from '../../src/control/tenants/names.ts';
import { forgetCutOff } from '../../src/group/cut-off.ts';
import {
  forgetGroups,
  groupOf,
  type Hint,
  noteSilence,
  patienceMs,
} from '../../src/group/group.ts';
import { forgetPasswords } from '../../src/router/auth/known-passwords.ts';
import { forgetAttempts } from '../../src/router/auth/login-limits.ts';
import { forgetPersons } from '../../src/router/auth/persons.ts';
import { forgetTokenKeys } from '../../src/router/auth/token-keys.ts';
import { forgetUnwell } from '../../src/router/metrics/tenant-metrics.ts';

export function beginIsolate(): void {
  forgetAttempts();
  forgetPasswords();
  forgetPersons();
  forgetGroups();
  forgetCutOff();
  forgetNames();
  forgetSchedule();
  forgetRegistry();
  forgetTokenKeys();
  forgetUnwell();
}

/** What the isolate believes about the leader of a tenant. */
export function hintFor(tenant: string): Hint | null {
  return groupOf(tenant as TenantId).hint;
}

/** What earlier requests have left behind of a tenant's group. */
export interface Belief {
  /** Where the next request begins. */
  readonly place: number;
  readonly term?: bigint;
  readonly places?: readonly number[];
  /** No leader has answered there. */
  readonly suspect?: boolean;
  /** These have failed requests a moment ago, the latest one last. */
  readonly failed?: readonly number[];
}

export function remember(tenant: string, belief: Belief): void {
  const { place, term = 0n, places = [], suspect = false, failed = [] } = belief;
  const group = groupOf(tenant as TenantId);
  group.hint = { place, term, places, suspect };
  for (const one of failed) {
    group.tried.add(one);
    noteSilence(group, one, steadyMs() - patienceMs);
  }
}
