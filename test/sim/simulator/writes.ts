/**
 * Checks idempotent writes. In some seeds, each client write has an idempotency key, and the router
 * resends it while its outcome is unknown. The committed log shows whether any write took effect
 * twice, or after its client received a failure. Reads alone would not, because most values are
 * overwritten before they are read.
 */
import { fromBinary } from '@bufbuild/protobuf';
import type { Call } from '../../../cli/linearizability/history.ts';
import { CommandSchema } from '../../../src/common/gen/command_pb.js';
import { prepareWrite } from '../../../src/group/prepare.ts';
import type { KeyChange } from '../../support/changes.ts';
import { Random } from '../../support/random.ts';
import type { LogChecker } from './replay.ts';

/**
 * Each write of a simulated client has a unique value: the client's number and a sequence number.
 */
const clientValuePattern = /^\d+\.\d+$/;

export class Writes implements LogChecker {
  /** In a third of the seeds. */
  readonly haveKeys: boolean;
  private readonly fail: (what: string) => void;
  private readonly refused = new Set<string>();

  constructor(seed: number, fail: (what: string) => void) {
    this.haveKeys = new Random(seed * 29).next() < 1 / 3;
    this.fail = fail;
  }

  /** Records a write whose client received a definite failure. */
  failed({ success, failure }: Call): void {
    for (const step of [...success, ...failure])
      if (step.kind === 'put') this.refused.add(step.value);
  }

  get needsLog(): boolean {
    return this.haveKeys;
  }

  checkLog(changes: readonly KeyChange[]): void {
    const applied = new Set<string>();
    for (const { key, value } of changes) {
      if (value === null || !clientValuePattern.test(value)) continue;
      if (applied.has(value)) this.fail(`${key}=${value} took effect twice`);
      if (this.refused.has(value))
        this.fail(`${key}=${value} took effect, and its client was refused`);
      applied.add(value);
    }
  }
}

/** Returns the encoded command as the router marks it for this Idempotency-Key. */
export function onceOf(command: Uint8Array, key: string): Uint8Array {
  const hash = new Uint8Array(16);
  new TextEncoder().encodeInto(key, hash);
  const mark = { keyHash: hash, requestHash: hash, timeMs: Date.now() };
  const { op } = fromBinary(CommandSchema, command);
  const plan = op.case ? prepareWrite(op, () => null, mark) : null;
  if (plan?.kind !== 'write' || plan.op.case !== 'command') throw new Error('no write');
  return plan.op.value;
}
