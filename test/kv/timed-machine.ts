/** A state machine whose entries have a time, and commands for keys with deadlines. */
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { currentRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { bytes, type Machine, MemberMachine, put, zero } from './support.ts';

export const start = 1_800_000_000_000;
export const ttlPut = (key: string, ttlMs: number, value = '') =>
  encodeCommand({
    case: 'ttlPut',
    value: { key: bytes(key), value: bytes(value), ttlMs: BigInt(ttlMs) },
  });
export const revert = (revision: number) =>
  encodeCommand({
    case: 'revert',
    value: { key: zero, rangeEnd: zero, revision: BigInt(revision) },
  });
export const attach = (key: string, lease: bigint) => put({ key: bytes(key), lease });

export class TimedMachine extends MemberMachine {
  time = start;

  entryOf(commands: Uint8Array[], rules = currentRulesVersion): Uint8Array {
    return encodeBatch(commands, rules, { timeMs: this.time, isByOperator: () => false });
  }

  override apply(...commands: Uint8Array[]) {
    return this.applyEntry(this.entryOf(commands));
  }

  put(key: string, ttlMs: number, value = ''): bigint {
    return this.ok('ttlPut', ttlPut(key, ttlMs, value)).lease;
  }
}

export const leasesOf = ({ machine }: Machine) =>
  machine.anyLeasePage(null, 100_000).map(({ id }) => id);
