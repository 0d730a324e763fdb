/** A way in which a history can be wrong. */

import type { Operation } from '../../../../../cli/linearizability/history.ts';
import type { Random } from '../../../random.ts';
import type { Rule } from '../../report.ts';

export interface Corruption {
  readonly name: string;
  /** The rules under which the revision checker may report the fault. */
  readonly rules: readonly Rule[];
  /**
   * Whether the linearizability checker must find the fault too, because it affects a single key.
   */
  readonly breaksLinearizability: boolean;
  /** Returns null if the fault cannot be applied to this history. */
  readonly apply: (random: Random, operations: readonly Operation[]) => Operation[] | null;
}
