/**
 * The regions of the measured groups' members. The first member leads, because slot 1 creates the
 * group.
 */
import type { Region } from '../../cli/commands/drill/assumed.ts';

export interface Placement {
  readonly name: string;
  /** The regions of the three or five slots, starting with slot 1. */
  readonly members: readonly Region[];
}

export const placements: readonly Placement[] = [
  placement('weur', 'weur', 'weur'),
  placement('weur', 'eeur', 'enam'),
  placement('enam', 'wnam', 'weur'),
  placement('enam', 'weur', 'apac'),
  placement('oc', 'apac', 'wnam'),
  placement('weur', 'eeur', 'enam', 'wnam', 'apac'),
  placement('enam', 'wnam', 'weur', 'eeur', 'apac'),
  placement('weur', 'enam', 'apac', 'oc', 'wnam'),
];

function placement(...members: Region[]): Placement {
  return { name: members.join(' '), members };
}
